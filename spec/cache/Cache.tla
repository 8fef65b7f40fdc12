-------------------------------- MODULE Cache -------------------------------
(***************************************************************************)
(* What one cluster's index knows about one key of an origin that others   *)
(* write to as well.  The origin orders all writes.  The cluster must      *)
(* never show an older state of the key than it has shown before, although *)
(* it cannot tell which of two responses of the origin is the older.       *)
(*                                                                         *)
(* A few nodes are the replicas of the index.  A miss, a list and a write  *)
(* are the same exchange with the origin: Note the generation of each      *)
(* replica, Ask the origin, Publish the response at a majority, and only   *)
(* then show it.  If a replica still has the noted generation, all that it *)
(* knows was asked for earlier, so the response becomes its entry.         *)
(* Otherwise the order is unknown, and the replica keeps only what its     *)
(* entry and the response agree on.  So no replica ever goes back.         *)
(*                                                                         *)
(* A client is answered from the index if a majority reports the same      *)
(* state.  Each earlier response has reached one of these replicas.  A     *)
(* replica may therefore miss responses, or lose its entry, at any time.   *)
(*                                                                         *)
(* The answer must itself have reached a majority, as in an ABD register.  *)
(* It has, if one exchange installed all those entries.  Otherwise they    *)
(* may agree by coincidence, because a state can return: one replica has   *)
(* yet to learn of an upload, and another has already learned of its       *)
(* deletion.  The slow upload could then still gain a majority, and the    *)
(* deleted object would come back.  So the reader first writes its answer  *)
(* back, which voids the notes of slow exchanges.                          *)
(*                                                                         *)
(* A list takes these steps for all keys of a range at once, including     *)
(* those that have no object.  It promises nothing about two keys          *)
(* together, so one key is enough here.  The origin may serve all pages of *)
(* a list from one snapshot, so a later page Continues the exchange of the *)
(* first page, and is as old as that.                                      *)
(*                                                                         *)
(* A list shows neither headers nor whether an object may still be read.   *)
(* So an entry has two ages.  Lists renew only the one that counts for     *)
(* lists, and for reads while the origin is unreachable.                   *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - The origin and the clock.  Responses and times are parameters here.  *)
(*    AnyCacheMC.tla supplies them, and states the promises.  Those about  *)
(*    objects have a proof: see proof/CacheHistory.tla.                    *)
(*  - How ids are chosen.  Entries and pages name requests that have       *)
(*    ended, so no id may be used twice.  A trace has no End, and Begin    *)
(*    therefore checks this in a replay.                                   *)
(*  - How replicas are appointed.  The terms are in a linearizable         *)
(*    register (Register.tla).                                             *)
(*  - Messages.  A call may be executed at any later time, or never.       *)
(*  - Crashes of coordinators.  No action is fair, so any request may      *)
(*    stop.                                                                *)
(*  - Pushed events.  They only make a replica withhold its entry, and no  *)
(*    replica has to Read.                                                 *)
(*  - Bodies: see Pages.tla.                                               *)
(*                                                                         *)
(* A common prefix is not the state of one key, and is not specified here. *)
(*                                                                         *)
(* The code is impl/protocol/cache.py and impl/origin/cache/index, and     *)
(* manifest.toml replays its events with these actions.                    *)
(***************************************************************************)
EXTENDS Integers, FiniteSets, TLC

CONSTANTS
    Node,
    Client,                                      \* each makes one read or list
    Object, Headers,                             \* the two parts of a State
    Request, TermNumber, Generation, Time, Age   \* sets of numbers

VARIABLES
    ttl,          \* the TTL that the operator has given the bucket
    servesStale,  \* whether the operator allows responses from expired entries
    waiting,      \* [client -> the requests that have begun since it called]
    replicas,     \* [term -> the nodes that keep the index in that term]
    node,         \* [Node -> what it has of the key]
    request       \* [id -> a read of the index, or an exchange with the origin]

settings == <<ttl, servesStale>>
vars == <<settings, waiting, replicas, node, request>>

Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Term == Max(DOMAIN replicas \cup {0})
IsMajority(nodes, t) == 2 * Cardinality(nodes \cap replicas[t]) > Cardinality(replicas[t])

(* A state of the key is a record.  Its `object' stands for the bytes, by  *)
(* their ETag and size, or says that there is no object.  Its `headers'    *)
(* stand for all other metadata, including the time.  Either may be        *)
(* Unknown.  Headers that a node only presumes, to serve them in an        *)
(* outage, are Unknown here.  A part that a response does not show is      *)
(* Unseen, which contradicts nothing: the headers in a list, and the       *)
(* object if the origin denies access to it.  Omitted takes the place of   *)
(* Unseen for a key that is missing from the list of a store that hides    *)
(* keys.  Such a response may be false, so no promise covers it.           *)
State == [object : Object, headers : Headers]
Unknown == "*"
Unseen == "-"
Omitted == "?"
NoResponse == [object |-> Unknown, headers |-> Unseen]
IsList(response) == response.headers \in {Unseen, Omitted}

(* An entry is a state, with the exchange that installed it, and the term  *)
(* and the time of that exchange's note.  `read' has the time of the last  *)
(* response that was not a list, if any.  A node has at most one entry.    *)
(* `entries' is a set because a trace shows neither evictions, nor which   *)
(* entry `onDisk' a power cut brings back.                                 *)
Init ==
    /\ node = [n \in Node |-> [process |-> 1, generation |-> 0, entries |-> {}, onDisk |-> {}, pending |-> {}]]
    /\ ttl = 0 /\ servesStale = FALSE /\ waiting = <<>> /\ replicas = <<>> /\ request = <<>>

-----------------------------------------------------------------------------
(* The operator sets the TTL, once.  Until then, no entry is fresh.        *)
SetTtl(age, allowsStale) ==
    /\ ttl = 0 /\ ttl' = age /\ servesStale' = allowsStale
    /\ UNCHANGED <<waiting, replicas, node, request>>

(* A new term begins.  Entries count only in their own term, because the   *)
(* majorities of two terms need not overlap.  So any nodes will do, as     *)
(* long as all requests use the same ones.                                 *)
Reassign(t, nodes) ==
    /\ t \notin DOMAIN replicas
    /\ replicas' = replicas @@ (t :> nodes)
    /\ UNCHANGED <<settings, waiting, node, request>>

(* The coordinator fixes the age below which the request accepts entries.  *)
Begin(r, maxAge) ==
    /\ r \notin DOMAIN request
    /\ request' = request @@ (r :> [oldest |-> Term, terms |-> {}, maxAge |-> maxAge, reports |-> {},
                                    first |-> r, notes |-> <<>>, isSent |-> FALSE, response |-> NoResponse,
                                    stored |-> {}])
    /\ waiting' = [c \in DOMAIN waiting |-> waiting[c] \cup {r}]
    /\ UNCHANGED <<settings, replicas, node>>

(* A read of the register returns a term that was current at some time     *)
(* since the request began, or since the origin responded.                 *)
Route(r, t) ==
    /\ r \in DOMAIN request /\ t \in DOMAIN replicas
    /\ t >= request[r].oldest
    /\ request' = [request EXCEPT ![r].terms = @ \cup {t}]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

Terms(r) == IF r \in DOMAIN request THEN request[r].terms ELSE {}

(* The response of a request that was never sent comes from WriteBack.     *)
IsWritingBack(r) == request[r].response # NoResponse /\ ~request[r].isSent

(* The response has reached a majority of term t.  If the replicas' disks  *)
(* fail, a later term does as well, because it begins with no entries.     *)
IsPublished(x, t) == IsMajority(request[x].stored, t) \/ \E later \in Terms(x) : t < later

-----------------------------------------------------------------------------
Implies(known, state) == state.object = known.object /\ state.headers \in {known.headers, Unknown}

(* A replica reports its entry, if that was noted after `horizon'.         *)
Reportable(n, t, state, horizon) ==
    {entry \in node[n].entries :
        /\ Implies(entry.state, state)
        /\ entry.term = t
        /\ entry.at > horizon}

MayReport(n, t, state, horizon) == Reportable(n, t, state, horizon) # {}

(* Reports that arrive during a write-back do not count.  They may be of a *)
(* later version than the one that is written back.                        *)
Read(r, n, t, state, now) ==
    /\ t \in Terms(r)
    /\ LET horizon == now - request[r].maxAge
           new == {[node |-> n, term |-> t, state |-> state, installer |-> entry.installer,
                    isFresh |-> entry.at > now - ttl, wasRead |-> \E at \in entry.read : at > horizon] :
                       entry \in Reportable(n, t, state, horizon)}
       IN  /\ MayReport(n, t, state, horizon)
           /\ IF IsWritingBack(r) THEN UNCHANGED request ELSE request' = [request EXCEPT ![r].reports = @ \cup new]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

Agreeing(reports, t, state) == {report \in reports : report.term = t /\ Implies(report.state, state)}
AreMajority(reports, t) == IsMajority({report.node : report \in reports}, t)

HaveOneInstaller(reports, t) ==
    \E one \in reports : AreMajority({report \in reports : report.installer = one.installer}, t)

(* The reader makes its answer the response of its own request, to Publish *)
(* it.  That installs nothing, so it renews no entry, and it needs no      *)
(* origin.  Headers that the answer lacks contradict nothing.              *)
(*                                                                         *)
(* A reader may always write back.  It must if it cannot tell that the     *)
(* installers are the same, as for entries from a release that did not     *)
(* record them.                                                            *)
WriteBack(r, state) ==
    /\ r \in DOMAIN request /\ ~request[r].isSent /\ request[r].response = NoResponse
    /\ \E t \in Terms(r) : AreMajority(Agreeing(request[r].reports, t, state), t)
    /\ request' = [request EXCEPT ![r].response =
           [object |-> state.object, headers |-> IF state.headers = Unknown THEN Unseen ELSE state.headers]]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

IsWrittenBack(r, t, state) == IsWritingBack(r) /\ Implies(request[r].response, state) /\ IsPublished(r, t)

(* A write-back does not replace the reports.  They alone say whether the  *)
(* answer is fresh, and whether it rests on lists.                         *)
Agree(r, reports, state) ==
    \E t \in Terms(r) :
        LET agreeing == Agreeing(reports, t, state)
        IN  \/ HaveOneInstaller(agreeing, t)
            \/ AreMajority(agreeing, t) /\ IsWrittenBack(r, t, state)

MayAnswer(r, state) == Agree(r, request[r].reports, state)

(* The index answers its node.  Unless the answer is marked as possibly    *)
(* stale, the request must have observed the TTL.  The mark does not       *)
(* excuse a response to a client: see Receive.                             *)
MayAnswerAsFresh(r, state) == MayAnswer(r, state) /\ request[r].maxAge <= ttl

(* Nor may such an answer to a GET or a HEAD rest on lists.                *)
MayAnswerRead(r, state) == Agree(r, {report \in request[r].reports : report.wasRead}, state)

Answer(r, state, isList, mayBeStale) ==
    /\ IF mayBeStale THEN MayAnswer(r, state) ELSE MayAnswerAsFresh(r, state)
    /\ ~isList /\ ~mayBeStale => MayAnswerRead(r, state)
    /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* A note is of no use once the request is on its way to the origin.       *)
(* If the call is delivered twice, the later note replaces the earlier.    *)
Note(x, n, t, now) ==
    /\ x \in DOMAIN request
    /\ IF request[x].isSent THEN UNCHANGED request
       ELSE /\ t \in Terms(x)
            /\ request' = [request EXCEPT ![x].notes = (n :>
                   [term |-> t, process |-> node[n].process, generation |-> node[n].generation, at |-> now]) @@ @]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

(* The request leaves for the origin, which may execute it from now on.    *)
Dispatch(x) ==
    /\ x \in DOMAIN request /\ ~request[x].isSent /\ ~IsWritingBack(x)
    /\ request' = [request EXCEPT ![x].isSent = TRUE]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

(* The request asks for a later page of the list that `first' has begun.   *)
(* Its response may be from any time since then.                           *)
Continue(x, first) ==
    /\ {x, first} \subseteq DOMAIN request /\ x # first
    /\ request[first].isSent /\ request[first].first = first
    /\ request[x].isSent /\ request[x].first = x /\ request[x].response = NoResponse
    /\ request' = [request EXCEPT ![x].first = first, ![x].notes = request[first].notes]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

(* The response arrives.  The coordinator must now route again, as a new   *)
(* term may have begun.                                                    *)
Ask(x, response) ==
    /\ x \in DOMAIN request /\ request[x].isSent /\ request[x].response = NoResponse
    /\ request' = [request EXCEPT ![x].response = response, ![x].oldest = Term, ![x].terms = {}]
    /\ UNCHANGED <<settings, waiting, replicas, node>>

IsUnchanged(x, n) ==
    /\ n \in DOMAIN request[x].notes
    /\ request[x].notes[n].process = node[n].process
    /\ request[x].notes[n].generation = node[n].generation

(* The term of the note must have lasted until the origin responded.       *)
(* Otherwise a slow reader of that term could show the response, while the *)
(* replicas of the next term still agree on an older one.                  *)
MayInstall(x, n) ==
    /\ ~IsWritingBack(x)
    /\ IsUnchanged(x, n)
    /\ request[x].notes[n].term \in Terms(x)
    /\ request[x].response.object \notin {Unknown, Unseen}

(* The generation rises even if the response equals the entry: the key may *)
(* have had another state in between, which a slow response still carries. *)
Publish(x, n, installs) ==
    /\ x \in DOMAIN request /\ request[x].response # NoResponse
    /\ installs => MayInstall(x, n)
    /\ LET update == [exchange |-> x, effect |-> IF installs THEN "install" ELSE "reconcile"]
       IN  node' = [node EXCEPT ![n].generation = @ + 1, ![n].pending = @ \cup {update}]
    /\ UNCHANGED <<settings, waiting, replicas, request>>

(* A replica may keep its entry of a key that the store may have hidden.   *)
Spare(x, n) ==
    /\ \E update \in node[n].pending : update.exchange = x
    /\ request[x].response.headers = Omitted
    /\ node' = [node EXCEPT ![n].pending = {[exchange |-> x, effect |-> "spare"]}]
    /\ UNCHANGED <<settings, waiting, replicas, request>>

(* The parts of these entries that a response does not contradict.         *)
Agreed(entries, response) ==
    {CASE response.object = Unseen -> [entry EXCEPT !.state.headers = Unknown, !.read = {}]
       [] IsList(response) \/ response.headers = entry.state.headers -> entry
       [] OTHER -> [entry EXCEPT !.state.headers = Unknown] :
         entry \in {each \in entries : response.object \in {each.state.object, Unseen}}}

(* A list keeps what reads have shown of the same object, with their age.  *)
(* It becomes the installer all the same: it has voided the notes of slow  *)
(* exchanges, as a write-back of the kept headers would.                   *)
Installed(entries, x, note) ==
    LET response == request[x].response
        new == [state |-> response, installer |-> x, term |-> note.term, at |-> note.at, read |-> {note.at}]
        kept == {each \in Agreed(entries, response) : each.term = note.term}
    IN  CASE ~IsList(response) -> {new}
          [] kept = {} -> {[new EXCEPT !.state.headers = Unknown, !.read = {}]}
          [] OTHER -> {[new EXCEPT !.state = old.state, !.read = old.read] : old \in kept}

(* A power cut may lose an entry, but must not bring back one that a       *)
(* response has contradicted.  That includes an entry that was evicted.    *)
MustSync(x, n) == Agreed(node[n].onDisk, request[x].response) # node[n].onDisk

(* A replica stores each response before it takes the next.  Several are   *)
(* pending only if its disk has failed, and the earlier ones are then lost. *)
Store(x, n, isSynced) ==
    /\ \E update \in node[n].pending :
           LET old == node[n].entries
               new == CASE update.effect = "install" -> Installed(old, x, request[x].notes[n])
                        [] update.effect = "reconcile" -> Agreed(old, request[x].response)
                        [] update.effect = "spare" -> old
           IN  /\ update.exchange = x
               /\ node' = [node EXCEPT ![n].entries = new, ![n].pending = {},
                                       ![n].onDisk = IF isSynced THEN new ELSE @ \cup new]
    /\ MustSync(x, n) => isSynced
    /\ request' = [request EXCEPT ![x].stored = @ \cup {n}]
    /\ UNCHANGED <<settings, waiting, replicas>>

(* May a client learn what the origin has said?                            *)
MayShow(x) ==
    /\ x \in DOMAIN request /\ request[x].response # NoResponse /\ ~IsWritingBack(x)
    /\ \E t \in Terms(x) : IsPublished(x, t)

Show(x) == MayShow(x) /\ UNCHANGED vars

(* The calls of a request that have not arrived by now are lost.           *)
End(r) ==
    /\ \A n \in Node : \A update \in node[n].pending : update.exchange # r
    /\ request' = [other \in DOMAIN request \ {r} |-> request[other]]
    /\ waiting' = [c \in DOMAIN waiting |-> waiting[c] \ {r}]
    /\ UNCHANGED <<settings, replicas, node>>

-----------------------------------------------------------------------------
(* A client sends a read or a list.  Call and Receive are the client's own *)
(* steps, so no node has a say in their arguments.                         *)
Call(c) ==
    /\ c \notin DOMAIN waiting
    /\ waiting' = waiting @@ (c :> {})
    /\ UNCHANGED <<settings, replicas, node, request>>

(* The response comes from a request that began after the call, which for  *)
(* a list is that of its first page.  Expired entries count only if the    *)
(* bucket serves them, and the client is told that the response is stale.  *)
MayReceive(c, object, isToldStale) ==
    \E r \in waiting[c] :
        LET usable == {report \in request[r].reports : report.isFresh \/ (servesStale /\ isToldStale)}
        IN  \/ Agree(r, usable, [object |-> object, headers |-> Unknown])
            \/ MayShow(r) /\ request[r].response.object = object /\ request[r].first \in waiting[c]

(* The object is Unknown if the client learns nothing about the key.       *)
Receive(c, object, isToldStale) ==
    /\ c \in DOMAIN waiting
    /\ object # Unknown => MayReceive(c, object, isToldStale)
    /\ waiting' = [other \in DOMAIN waiting \ {c} |-> waiting[other]]
    /\ UNCHANGED <<settings, replicas, node, request>>

-----------------------------------------------------------------------------
(* The entry is evicted, or the node stops tracking the key's generation.  *)
(* The key then has the floor, which all such keys share.                  *)
Drop(n, floor) ==
    /\ floor >= node[n].generation
    /\ \E left \in SUBSET node[n].entries : node' = [node EXCEPT ![n].generation = floor, ![n].entries = left]
    /\ UNCHANGED <<settings, waiting, replicas, request>>

(* A kill or a power cut.  Entries stay valid, but notes do not.           *)
Restart(n) ==
    /\ node' = [node EXCEPT ![n].process = @ + 1, ![n].generation = 0, ![n].entries = node[n].onDisk, ![n].pending = {}]
    /\ UNCHANGED <<settings, waiting, replicas, request>>

-----------------------------------------------------------------------------
Next ==
    \/ \E t \in TermNumber, nodes \in SUBSET Node : Reassign(t, nodes)
    \/ \E age \in Age, allowsStale \in BOOLEAN : SetTtl(age, allowsStale)
    \/ \E c \in Client : Call(c)
    \/ \E c \in Client, object \in Object, isToldStale \in BOOLEAN : Receive(c, object, isToldStale)
    \/ \E r \in Request, maxAge \in Age : Begin(r, maxAge)
    \/ \E r \in DOMAIN request :
           \/ \E t \in TermNumber : Route(r, t)
           \/ \E n \in Node, t \in TermNumber, state \in State, now \in Time : Read(r, n, t, state, now)
           \/ \E n \in Node, t \in TermNumber, now \in Time : Note(r, n, t, now)
           \/ \E state \in State, isList, mayBeStale \in BOOLEAN : Answer(r, state, isList, mayBeStale)
           \/ \E first \in DOMAIN request : Continue(r, first)
           \/ \E state \in State : Ask(r, state) \/ WriteBack(r, state)
           \/ \E n \in Node, installs \in BOOLEAN : Publish(r, n, installs)
           \/ \E n \in Node, isSynced \in BOOLEAN : Store(r, n, isSynced)
           \/ \E n \in Node : Spare(r, n)
           \/ Dispatch(r) \/ Show(r) \/ End(r)
    \/ \E n \in Node, floor \in Generation : Drop(n, floor)
    \/ \E n \in Node : Restart(n)

Spec == Init /\ [][Next]_vars

(* No power cut can replace a node's entry by that of another object.  The *)
(* promises to clients need the history of the origin, and are in          *)
(* AnyCacheMC.tla.                                                         *)
OneObjectOnDisk == \A n \in Node : Cardinality({entry.state.object : entry \in node[n].onDisk}) <= 1
=============================================================================
