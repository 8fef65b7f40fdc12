--------------------------------- MODULE Pin --------------------------------
(***************************************************************************)
(* When a cluster may call a pin ready, for one key below the pin.  A      *)
(* ready pin promises that the key can be read and listed without the      *)
(* origin, even with a node down. models/PinMC.tla states this promise.    *)
(*                                                                         *)
(* Each node may have an entry of the index, which names the key's body,   *)
(* and may hold blocks of bodies.  A node gains these silently, but logs   *)
(* every loss.  Readiness is never stored.  A maintainer derives it in     *)
(* rounds: it Polls each node's log, Inspects the nodes if the key has     *)
(* changed, and Reports the pin ready if its findings show that nothing is *)
(* lacking.  A finding therefore serves for any number of rounds.          *)
(*                                                                         *)
(* A maintainer also has nodes Release the blocks that nobody needs.       *)
(* There may be several maintainers, and their calls may be late.  So a    *)
(* node obeys only the maintainer that has polled it last, and only for    *)
(* reasons that were found after that poll.  The promise also assumes that *)
(* all maintainers prefer the same nodes for a block                       *)
(* (MaintainersRankAlike).                                                 *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Where entries and blocks come from.  Cache.tla says which entry a    *)
(*    node may have, and Pages.tla that a block has the bytes of its name. *)
(*  - Space.  A pin without space gains nothing, and so is not ready.      *)
(*  - Crashes.  A node that starts logs that anything may be lost, and a   *)
(*    maintainer that starts is a new one.                                 *)
(*  - Repair.  No action is fair, so this does not say that a pin becomes  *)
(*    ready.  The reference model checks that.                             *)
(*                                                                         *)
(* The code is impl/origin/pins, and manifest.toml replays its events with *)
(* these actions.                                                          *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Node, Maintainer,
    Name,       \* the names of bodies, such as an ETag with a size
    Number      \* a set of numbers, for counting blocks and copies

VARIABLES
    node,       \* [Node -> what it has of the key, and the round that has polled it last]
    round,      \* [maintainer -> the settings of its current round, and the nodes that this has polled]
    findings    \* what maintainers have found, as long as they may rely on it

vars == <<node, round, findings>>

(* A body has a name and a number of blocks.  The absence of an object is  *)
(* a body without blocks.                                                  *)
Body == [name : Name, blocks : Number]
Block == [name : Name, number : Number]
BlocksOf(body) == [name : {body.name}, number : 1..body.blocks]

(* An entry is complete if a HEAD can be answered from it.  A node has at  *)
(* most one entry, so `entries' is empty if the node does not know the     *)
(* key.                                                                    *)
Entry == [body : Body, isComplete : BOOLEAN]
Implies(entries, others) ==
    \A other \in others : \E entry \in entries : entry.body = other.body /\ (other.isComplete => entry.isComplete)

(* The `replicas' keep the index.  If the origin `isExclusive', the key's  *)
(* register decides which body is current.                                 *)
Settings == [members : SUBSET Node, replicas : SUBSET Node, copies : Number, isExclusive : BOOLEAN]

(* A node's `pollers' is empty, or has the round that has polled it last.  *)
(* That round's later findings are in `since'.                             *)
Init ==
    /\ node = [n \in Node |-> [entries |-> {}, held |-> {}, pollers |-> {}, since |-> {}]]
    /\ round = <<>> /\ findings = {}

-----------------------------------------------------------------------------
(* A node stores an entry, or holds further blocks.                        *)
Gain(n, entries, held) ==
    /\ Cardinality(entries) <= 1
    /\ Implies(entries, node[n].entries)
    /\ node[n].held \subseteq held
    /\ node' = [node EXCEPT ![n].entries = entries, ![n].held = held]
    /\ UNCHANGED <<round, findings>>

(* A finding says that some `nodes' had these `entries' and `held' these   *)
(* blocks, or it `isRegister' and names the register's body.  It was made  *)
(* `by' one maintainer.  Its `loggedAt' stands for the nodes' logs, and    *)
(* has the nodes that will report a change of the key to that maintainer.  *)
Log(n) == findings' = {IF n \in f.nodes THEN [f EXCEPT !.loggedAt = @ \cup {n}] ELSE f : f \in findings}

(* A node logs a change, and keeps any part of what it had.  The cause may *)
(* be a write, an invalidation, a restart or a damaged disk.  It is never  *)
(* a shortage of space for other data.                                     *)
Change(n, entries, held) ==
    /\ entries \subseteq node[n].entries /\ held \subseteq node[n].held
    /\ node' = [node EXCEPT ![n].entries = entries, ![n].held = held]
    /\ Log(n)
    /\ UNCHANGED round

-----------------------------------------------------------------------------
BeginRound(m, settings) ==
    /\ round' = (m :> [settings |-> settings, polled |-> {}]) @@ round
    /\ UNCHANGED <<node, findings>>

(* A round's first poll of a node makes the maintainer give up each        *)
(* finding that the node's log shows to be outdated.  A later poll in the  *)
(* same round is a duplicate, whose response the maintainer may ignore.    *)
Poll(m, n) ==
    /\ m \in DOMAIN round
    /\ round' = [round EXCEPT ![m].polled = @ \cup {n}]
    /\ findings' = {f \in findings : n \in round[m].polled \/ ~(f.by = m /\ n \in f.loggedAt)}
    /\ node' = [node EXCEPT ![n].pollers = {[by |-> m, settings |-> round[m].settings]}, ![n].since = {}]

(* Each node that the maintainer has polled last may later be asked to     *)
(* release blocks because of this finding.                                 *)
Find(m, finding) ==
    /\ m \in DOMAIN round
    /\ findings' = findings \cup {[by |-> m, loggedAt |-> {}] @@ finding}
    /\ node' = [n \in Node |-> IF \E poller \in node[n].pollers : poller.by = m
                               THEN [node[n] EXCEPT !.since = @ \cup {finding}] ELSE node[n]]
    /\ UNCHANGED round

Inspect(m, n) == Find(m, [isRegister |-> FALSE, nodes |-> {n}, entries |-> node[n].entries, held |-> node[n].held])

(* In an exclusive mode, the maintainer reads the current body as a client *)
(* would.  Any node may log the next write.                                *)
ReadRegister(m, body) ==
    Find(m, [isRegister |-> TRUE, nodes |-> Node, entries |-> {[body |-> body, isComplete |-> TRUE]}, held |-> {}])

-----------------------------------------------------------------------------
Inspections(found) == {f \in found : ~f.isRegister}
Holders(found, block) == UNION {f.nodes : f \in {each \in found : block \in each.held}}
Knowing(found, entry) == UNION {f.nodes : f \in {each \in Inspections(found) : Implies(each.entries, {entry})}}
BodiesIn(found) == {entry.body : entry \in UNION {f.entries : f \in found}}
IsMajority(nodes, settings) == 2 * Cardinality(nodes \cap settings.replicas) > Cardinality(settings.replicas)

IsCurrent(body, found, settings) ==
    IF settings.isExclusive THEN body \in BodiesIn(found \ Inspections(found))
    ELSE IsMajority(Knowing(found, [body |-> body, isComplete |-> FALSE]), settings)

(* A block is surplus on a node if it belongs to another body than the     *)
(* current one, or if enough other nodes hold it.                          *)
IsSurplus(block, n, found, settings) ==
    \E body \in BodiesIn(found) :
        /\ IsCurrent(body, found, settings)
        /\ block \in BlocksOf(body) => Cardinality(Holders(found, block) \ {n}) >= settings.copies

Release(n, blocks) ==
    /\ \E poller \in node[n].pollers : \A block \in blocks : IsSurplus(block, n, node[n].since, poller.settings)
    /\ node' = [node EXCEPT ![n].held = @ \ blocks]
    /\ Log(n)
    /\ UNCHANGED round

(* A read needs only a majority of the replicas to agree.  A pin needs all *)
(* of them to have the same `listed' body, because any one may fail.  In   *)
(* shared mode, that body is the current one, and its entries must be      *)
(* complete.  In an exclusive mode, the register has the headers, and may  *)
(* name another body.                                                      *)
LacksNothing(found, settings) ==
    \E listed, body \in BodiesIn(found) :
        /\ settings.replicas \subseteq Knowing(found, [body |-> listed, isComplete |-> ~settings.isExclusive])
        /\ IF settings.isExclusive THEN IsCurrent(body, found, settings) ELSE body = listed
        /\ \A block \in BlocksOf(body) : Cardinality(Holders(found, block)) >= settings.copies

MayReport(m) ==
    /\ m \in DOMAIN round
    /\ round[m].settings.members \subseteq round[m].polled
    /\ LacksNothing({f \in findings : f.by = m /\ f.nodes \cap round[m].settings.members # {}},
                    round[m].settings)

(* The maintainer reports that the pin is ready.                           *)
Report(m) == MayReport(m) /\ UNCHANGED vars

-----------------------------------------------------------------------------
Next ==
    \/ \E n \in Node, entries \in SUBSET Entry, held \in SUBSET Block : Gain(n, entries, held)
    \/ \E n \in Node, entries \in SUBSET Entry, held \in SUBSET Block : Change(n, entries, held)
    \/ \E n \in Node, blocks \in SUBSET Block : Release(n, blocks)
    \/ \E m \in Maintainer :
           \/ \E settings \in Settings : BeginRound(m, settings)
           \/ \E n \in Node : Poll(m, n) \/ Inspect(m, n)
           \/ \E body \in Body : ReadRegister(m, body)
           \/ Report(m)

Spec == Init /\ [][Next]_vars

(* A node still has all that it has shown, unless its log says otherwise.  *)
(* The promises to clients need a history, and are in PinMC.tla.           *)
NothingIsLostSilently ==
    \A f \in Inspections(findings) : \A n \in f.nodes \ f.loggedAt :
        f.held \subseteq node[n].held /\ Implies(node[n].entries, f.entries)
=============================================================================
