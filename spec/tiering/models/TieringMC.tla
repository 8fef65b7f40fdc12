----------------------------- MODULE TieringMC -----------------------------
(***************************************************************************)
(* Bounded models of Tiering: the origin; the requests to it, which may    *)
(* arrive late, once or never, and whose answers may be lost; and          *)
(* restarts.                                                               *)
(*                                                                         *)
(* Instead of the register there is a sequence of heads that are chosen    *)
(* one after the other and stored on some of the nodes.  RegisterMC shows  *)
(* that it looks like that to any reader.  What is deleted is forgotten    *)
(* when every node has the deletion or has forgotten it; HealingMC shows   *)
(* that nothing older then comes back to the register, and that            *)
(* generations continue.                                                   *)
(*                                                                         *)
(* There is no clock.  Instead, the model states which requests must be    *)
(* dead when a node finalizes.  Each round (a head that was read, a probe, *)
(* the request that resulted) knows which nodes have made a record since   *)
(* it began, and no round that knows of n may be left when n takes the     *)
(* probe by which it finalizes.  Any round may die at any time.  So the    *)
(* results hold for all request lifetimes and waiting times that keep to   *)
(* this order.                                                             *)
(***************************************************************************)
EXTENDS Tiering, Sequences, FiniteSets

CONSTANTS
    Node,
    Shippers,      \* the nodes that ship in this model
    Placed,        \* sets of replicas: where the body of a head may lie when it is chosen
    Heads,         \* the heads that are chosen, in order: etags, or Deleted for one that has no
                   \* body
    Found,         \* what the origin may hold at the start
    RequestMax,    \* bound on requests in progress
    Notifies,      \* whether nodes report their records to each other
    Restarts,      \* whether nodes restart
    Responses,     \* whether clients of a write-through wait
    Collects,      \* whether nodes learn of deletions, and forget them
    Copies         \* whether uploads copy parts of bodies

ASSUME ShippersAreNodes == Shippers \subseteq Node /\ Placed \subseteq SUBSET Node
ASSUME HeadsAreEtags == Heads \in Seq(Nat)
ASSUME ObjectsAreFound == Found \subseteq ObjectFound
ASSUME BoundsAreGiven ==
    /\ RequestMax \in Nat
    /\ {Notifies, Restarts, Responses, Collects, Copies} \subseteq BOOLEAN

VARIABLES
    newest,        \* the generation of the newest chosen head
    has,           \* [Node -> generation]: of the head that the replica has accepted
    evicted,       \* [Node -> BOOLEAN]: whether its body is gone from this replica
    copied,        \* [Node -> generation]: of the body that shares a file with an unfinished upload
                   \* on this replica; 0 for none
    forgot,        \* [Node -> generation]: of the last head that the replica has forgotten
    ended,         \* the generations that were forgotten before the next one was written
    origin,        \* the object, or NoObject
    requests,      \* those in progress
    round,         \* [Node -> [generation, since]]: a head that was read; since: the nodes that
                   \* have made a record since then
    calm,          \* [Node -> BOOLEAN]: whether, when it probed, nothing was alive from before its
                   \* record
    reached,       \* the highest generation that the origin ever held
    undone,        \* whether something newer was replaced for another reason than that its bytes
                   \* are those that were seen
    early          \* whether a write-through was acknowledged before the origin had held its
                   \* generation

history == <<newest, has, evicted, forgot, origin, requests, round, calm, reached, undone, early>>
allVars == <<tieringVars, history, copied, ended>>

Deleted == 0
IsDeleted(generation) == generation > 0 /\ Heads[generation] = Deleted
HeadOf(generation) ==
    [generation |-> generation, deleted |-> IsDeleted(generation), etag |-> Heads[generation]]
Object(generation, etag) == [present |-> TRUE, generation |-> generation, etag |-> etag]

NoRound == [generation |-> 0, since |-> {}]
Max(a, b) == IF a >= b THEN a ELSE b
Highest(generations) == CHOOSE g \in generations : \A other \in generations : other <= g

(* What the origin holds; if it is empty, that is what every deleted head leaves there.  *)
Held(object, upTo) ==
    IF object.present THEN object.generation ELSE Highest({0} \cup { g \in 1..upTo : IsDeleted(g) })

(* A head knows only the heads since its register was last forgotten, and the *)
(* object that a lookup then found.  impl/protocol/lineage.py computes these. *)
Forgotten == { forgot[n] : n \in Node } \ {0}
Began(generation) == Highest({0} \cup { g \in ended : g < generation })

IsFirst(generation) == generation = Began(generation) + 1 /\ ~IsDeleted(generation)

HasReturned(generation) ==
    \E between \in (Began(generation) + 1)..(generation - 1) :
        /\ Heads[between] # Heads[generation]
        /\ \/ Heads[generation] \in admitted
           \/ \E g \in Max(Began(generation), 1)..(between - 1) : Heads[g] = Heads[generation]

MCInit ==
    /\ TieringInit(Node)
    /\ newest = 0
    /\ has = [n \in Node |-> 0]
    /\ evicted = [n \in Node |-> FALSE]
    /\ copied = [n \in Node |-> 0]
    /\ forgot = [n \in Node |-> 0]
    /\ ended = {}
    /\ origin \in Found
    /\ requests = {}
    /\ round = [n \in Node |-> NoRound]
    /\ calm = [n \in Node |-> FALSE]
    /\ reached = 0
    /\ undone = FALSE
    /\ early = FALSE

-----------------------------------------------------------------------------
(* The next head is chosen, and some replicas accept it with its body. *)
Write(replicas) ==
    /\ newest < Len(Heads)
    /\ newest' = newest + 1
    /\ has' = [n \in Node |-> IF n \in replicas THEN newest + 1 ELSE has[n]]
    /\ evicted' = [n \in Node |-> evicted[n] /\ n \notin replicas]
    /\ reached' = IF Responses THEN Max(reached, Held(origin, newest + 1)) ELSE reached
    /\ UNCHANGED <<tieringVars, forgot, origin, requests, round, calm, undone, early>>

(* A quorum read, or the acknowledgement of a write: it has the head that was the *)
(* newest when it began.  A head that all nodes have forgotten cannot be read.    *)
ReadHead(n) ==
    /\ newest > 0
    /\ \E m \in Node : has[m] = newest
    /\ round[n] = NoRound
    /\ round' = [round EXCEPT ![n] = [generation |-> newest, since |-> {}]]
    /\ UNCHANGED <<tieringVars, newest, has, evicted, forgot, origin,
                   requests, calm, reached, undone, early>>

Waits(n) == archived[n] > 0 /\ ~finalized[n]

(* Whether anything is alive that began before n put its record there. *)
AliveBefore(n) ==
    \/ \E m \in Node : n \in round[m].since
    \/ \E r \in requests : n \in r.since

MCProbe(n) ==
    /\ round[n] # NoRound
    /\ probed[n] = NoProbe
    /\ Probe(n, HeadOf(round[n].generation), origin)
    /\ calm' = [calm EXCEPT ![n] = Waits(n) /\ ~AliveBefore(n)]
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, requests, round, reached, undone, early>>

(* A round ends: there is nothing to do, it is too old, or what it was for is done. *)
MCGiveUp(n) ==
    /\ round[n] # NoRound
    /\ GiveUp(n)
    /\ round' = [round EXCEPT ![n] = NoRound]
    /\ calm' = [calm EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, requests, reached, undone, early>>

MCShip(n) ==
    /\ Cardinality(requests) < RequestMax
    /\ round[n] # NoRound
    /\ probed[n] # NoProbe
    /\ Ship(n, Unchanged(probed[n].found), TRUE)
    /\ requests' = requests \cup
           {[by |-> n, head |-> probed[n].head, seen |-> probed[n].found,
             condition |-> Unchanged(probed[n].found),
             since |-> round[n].since]}
    /\ round' = [round EXCEPT ![n] = NoRound]
    /\ calm' = [calm EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, reached, undone, early>>

(* The origin carries out a request if it holds what the condition requires.  *)
Satisfies(condition) ==
    CASE condition.kind = "absent"  -> ~origin.present
      [] condition.kind = "etag_is" -> origin.present /\ origin.etag = condition.etag
      [] condition.kind = "none"    -> TRUE

SameBytes(object, other) == object.present = other.present /\ object.etag = other.etag

Done(r) ==
    LET object == IF r.head.deleted THEN NoObject ELSE Object(r.head.generation, r.head.etag) IN
    /\ Satisfies(r.condition)
    /\ origin' = object
    /\ requests' = requests \ {r}
    /\ reached' = IF Responses THEN Max(reached, Held(object, newest)) ELSE reached
    /\ undone' = \/ undone
                  \/ /\ Held(origin, newest) > r.head.generation
                     /\ ~(SameBytes(r.seen, origin) /\ r.seen.generation < r.head.generation)
    /\ UNCHANGED <<newest, has, evicted, forgot, round, calm, early>>

(* The answer is lost, or arrives.  Its sender may take any time to act on it. *)
Land(r) ==
    /\ Done(r)
    /\ UNCHANGED tieringVars

LandAndRespond(r) ==
    /\ Done(r)
    /\ Shipped(r.by, r.head.generation)

(* The request is refused, lost, or too old to be accepted. *)
Expire(r) ==
    /\ requests' = requests \ {r}
    /\ UNCHANGED <<tieringVars, newest, has, evicted, forgot, origin,
                   round, calm, reached, undone, early>>

(* Whatever is alive began before the record that n    *)
(* has now.  If n need not wait, that does not matter. *)
NoteRecord(n, waits) ==
    /\ round' = [m \in Node |->
           IF round[m] = NoRound
           THEN NoRound
           ELSE [round[m] EXCEPT !.since = IF waits THEN @ \cup {n} ELSE @ \ {n}]]
    /\ requests' = { [r EXCEPT !.since = IF waits THEN @ \cup {n} ELSE @ \ {n}] : r \in requests }
    /\ calm' = [calm EXCEPT ![n] = FALSE]

MCConfirm(n, generation, by, isFinalized) ==
    /\ by = "learned" => Notifies
    /\ Confirm(n, generation, by, isFinalized, IsFirst(generation))
    /\ NoteRecord(n, ~isFinalized)
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, reached, undone, early>>

MCFinalize(n) ==
    /\ Finalize(n, archived[n], calm[n])
    /\ NoteRecord(n, FALSE)
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, reached, undone, early>>

MCInvalidate(n) ==
    /\ Invalidate(n)
    /\ NoteRecord(n, FALSE)
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, reached, undone, early>>

MCEvict(n) ==
    /\ has[n] > 0
    /\ ~IsDeleted(has[n])
    /\ ~evicted[n]
    /\ Evict(n, has[n], HasReturned(has[n]), copied[n] = has[n])
    /\ evicted' = [evicted EXCEPT ![n] = TRUE]
    /\ UNCHANGED <<newest, has, forgot, origin, requests, round, calm, reached, undone, early>>

(* A part is copied from the newest head: its bytes are read from anywhere, and stored here. *)
CopyPart(n) ==
    /\ Copies
    /\ has[n] = newest
    /\ newest > 0 /\ ~IsDeleted(newest)
    /\ copied[n] = 0
    /\ copied' = [copied EXCEPT ![n] = newest]
    /\ evicted' = [evicted EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<tieringVars, newest, has, forgot, origin, requests,
                   round, calm, reached, undone, early>>

EndUpload(n) ==
    /\ copied[n] > 0
    /\ copied' = [copied EXCEPT ![n] = 0]
    /\ UNCHANGED <<tieringVars, newest, has, evicted, forgot, origin, requests,
                   round, calm, reached, undone, early>>

MCRespond(n, generation) ==
    /\ Responses
    /\ Respond(n, generation)
    /\ early' = (early \/ generation > reached)
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, requests, round, calm, reached, undone>>

(* A replica that was away learns of a deletion. *)
MCAdopt(n) ==
    /\ Collects
    /\ IsDeleted(newest)
    /\ has[n] < newest
    /\ forgot[n] < newest
    /\ \E m \in Node : has[m] = newest
    /\ has' = [has EXCEPT ![n] = newest]
    /\ evicted' = [evicted EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<tieringVars, newest, forgot, origin, requests, round,
                   calm, reached, undone, early>>

(* No request up to this generation names any bytes, which later heads would not know. *)
(* That holds a lifetime after it was finalized, and always if it created the object.  *)
NamesNoBytes(generation) ==
    /\ \A r \in requests : r.head.generation <= generation => r.condition = Absent
    /\ \A n \in Node :
           probed[n].head.generation <= generation /\ probed[n].found.present =>
               probed[n].found.generation >= probed[n].head.generation

MCCollect(n) ==
    /\ Collects
    /\ IsDeleted(has[n])
    /\ \A m \in Node : Max(has[m], forgot[m]) >= has[n]
    /\ NamesNoBytes(has[n])
    /\ ForgetRecord(n, has[n], TRUE)
    /\ has' = [has EXCEPT ![n] = 0]
    /\ forgot' = [forgot EXCEPT ![n] = has[n]]
    /\ NoteRecord(n, FALSE)
    /\ UNCHANGED <<newest, evicted, origin, reached, undone, early>>

(* A request finds nothing at replicas that have forgotten the deletion, and has a vacant *)
(* head accepted in its place.  That is forgotten whatever this replica has on record.    *)
MCCollectVacant(n) ==
    /\ Collects
    /\ IsDeleted(has[n])
    /\ \E m \in Node : forgot[m] >= has[n]
    /\ ForgetRecord(n, 0, TRUE)
    /\ has' = [has EXCEPT ![n] = 0]
    /\ forgot' = [forgot EXCEPT ![n] = has[n]]
    /\ NoteRecord(n, FALSE)
    /\ UNCHANGED <<newest, evicted, origin, reached, undone, early>>

MCRestart(n) ==
    /\ Restarts
    /\ Forget(n)
    /\ round' = [round EXCEPT ![n] = NoRound]
    /\ calm' = [calm EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<newest, has, evicted, forgot, origin, requests, reached, undone, early>>

(* A lookup finds another writer's object, or an operator resolves a conflict in our favour. *)
MCAdmit ==
    /\ IsConflict(origin)
    /\ Admit(origin.etag)
    /\ UNCHANGED history

MCStep ==
    \/ MCAdmit
    \/ \E replicas \in Placed : Write(replicas)
    \/ \E r \in requests : Land(r) \/ LandAndRespond(r) \/ Expire(r)
    \/ \E n \in Shippers : ReadHead(n)
    \/ \E n \in Node :
           \/ MCProbe(n) \/ MCGiveUp(n) \/ MCShip(n)
           \/ MCFinalize(n) \/ MCInvalidate(n) \/ MCEvict(n) \/ MCAdopt(n) \/ MCRestart(n)
           \/ MCCollect(n) \/ MCCollectVacant(n)
           \/ \E generation \in 1..newest :
                  \/ MCRespond(n, generation)
                  \/ \E by \in {"ship", "learned"}, isFinalized \in BOOLEAN :
                         MCConfirm(n, generation, by, isFinalized)

MCNext ==
    /\ \/ MCStep /\ UNCHANGED copied
       \/ \E n \in Node : CopyPart(n) \/ EndUpload(n)
    /\ ended' = IF newest' > newest /\ newest \in Forgotten THEN ended \cup {newest} ELSE ended

MCSpec == MCInit /\ [][MCNext]_allVars

(* No round or request for a head before generation g is alive. *)
NothingBefore(g) ==
    /\ \A r \in requests : r.head.generation >= g
    /\ \A n \in Node : round[n].generation > 0 => round[n].generation >= g

(* The register of a clean object is evicted from all replicas.  Its requests for an absent       *)
(* object may live on, and undo a later deletion until that is finalized.  Those of earlier heads *)
(* are dead: a register that has replaced or deleted an object is kept for a request's lifetime.  *)
Drop(n) ==
    /\ has[n] = newest /\ newest > 0 /\ ~IsDeleted(newest)
    /\ NamesNoBytes(newest)
    /\ NothingBefore(newest)
    /\ ForgetRecord(n, newest, TRUE)
    /\ has' = [m \in Node |-> 0]
    /\ evicted' = [m \in Node |-> FALSE]
    /\ forgot' = [m \in Node |-> newest]
    /\ NoteRecord(n, FALSE)
    /\ UNCHANGED <<newest, copied, ended, origin, reached, undone, early>>

DroppingSpec == MCInit /\ [][MCNext \/ \E n \in Node : Drop(n)]_allVars

(* Another writer puts an object there, at any time.  No head has its bytes.  It may destroy  *)
(* the only copy of a body, so of the promises below, only ForeignIsKept holds in spite of it. *)
ForeignEtags == {8, 9}

ForeignWrite ==
    /\ \E etag \in ForeignEtags \ admitted : origin' = Object(0, etag)
    /\ UNCHANGED <<tieringVars, newest, has, evicted, copied, forgot, ended, requests,
                   round, calm, reached, undone, early>>

ForeignSpec == MCInit /\ [][MCNext \/ ForeignWrite]_allVars

-----------------------------------------------------------------------------
(* The newest body is on a disk, or in the origin.  *)
NothingLost ==
    newest > 0 /\ ~IsDeleted(newest) =>
        \/ \E n \in Node : has[n] = newest /\ ~evicted[n]
        \/ origin.present /\ origin.etag = Heads[newest]

(* Something newer is replaced only by the accident that   *)
(* its bytes are those of something older, which was seen. *)
NothingUndone == ~undone

(* When a write-through is acknowledged, the origin has held its generation, or a newer one.  *)
AcknowledgedIsAtOrigin == ~early

(* The origin holds this generation or a newer one for     *)
(* good: no request can put anything older there any more. *)
IsFinal(generation) ==
    /\ Held(origin, newest) >= generation
    /\ \A r \in requests : r.head.generation >= generation
    /\ \A n \in Node :
           round[n] # NoRound =>
               round[n].generation >= generation \/ round[n].generation \in Forgotten

(* No request can take away the newest body, once any replica has evicted it. *)
EvictedStays ==
    (\E n \in Node : evicted[n] /\ has[n] = newest) =>
        /\ origin.etag = Heads[newest]
        /\ \A r \in requests : Satisfies(r.condition) => r.head.etag = Heads[newest]

(* An upload can be completed: the parts that were acknowledged are on the disks that got them. *)
CopiedIsKept == \A n \in Node : copied[n] > 0 /\ copied[n] = has[n] => ~evicted[n]

FinalizedStays == \A n \in Node : finalized[n] => IsFinal(archived[n])

(* What is forgotten is gone from the origin for good: no node would ship its deletion again.  *)
ForgottenIsFinal == \A n \in Node : forgot[n] > 0 => IsFinal(forgot[n])

(* No request can replace or delete an object of another writer that was not admitted. *)
ForeignIsKept ==
    origin.etag \in ForeignEtags \ admitted => \A r \in requests : ~Satisfies(r.condition)

(* When nothing is left to do, the origin holds the newest head and nothing else.  *)
ConvergesWhenQuiet ==
    (newest > 0 /\ requests = {} /\ \A n \in Node : archived[n] = newest /\ finalized[n]) =>
        origin = IF IsDeleted(newest) THEN NoObject ELSE Object(newest, Heads[newest])

-----------------------------------------------------------------------------
(* The promises, each by its name. *)

THEOREM TheNewestBodyIsOnADiskOrInTheOrigin == MCSpec => []NothingLost

THEOREM TheOriginNeverGoesBackInTime == MCSpec => []NothingUndone

THEOREM AWriteThroughIsAcknowledgedOnceAtTheOrigin == MCSpec => []AcknowledgedIsAtOrigin

THEOREM WhatIsFinalizedInTheOriginStaysThere ==
    MCSpec => [](FinalizedStays /\ EvictedStays /\ ForgottenIsFinal)

THEOREM PartsOfAnUploadAreKeptUntilItEnds == MCSpec => []CopiedIsKept

THEOREM WhatOthersWroteIsNeverSilentlyDestroyed == ForeignSpec => []ForeignIsKept

THEOREM EvictingARegisterLosesNothing ==
    DroppingSpec => [](NothingLost /\ EvictedStays /\ ConvergesWhenQuiet)

THEOREM TheOriginCatchesUp == MCSpec => []ConvergesWhenQuiet

-----------------------------------------------------------------------------
(* What the models begin with, and what is written in them. *)
SameBytesAgain == <<1, 2, 1>>
AgainAndGone == <<1, 2, 1, Deleted>>
GoneAndAgain == <<1, 2, Deleted, 1>>
UnchangedBytes == <<1, 1, 1>>
DeletedAndAgain == <<1, Deleted, 1>>
WrittenAndDeleted == <<1, Deleted>>
GoneInTheEnd == <<1, 2, Deleted>>
OtherBytesThenTheirs == <<2, 1>>
OnOne == {{1}}
OnSome == {{1}, {2}, {1, 2}}
Nothing == {NoObject}
Anothers == {Object(0, 1)}

(* The heads and objects of a model: what replaces HeadRead and ObjectFound. *)
SomeHeads == { HeadOf(generation) : generation \in 1..Len(Heads) }
SomeObjects ==
    {NoObject} \cup Found
        \cup { Object(generation, Heads[generation]) : generation \in 1..Len(Heads) }

(* Values that no longer matter do not distinguish states. *)
View ==
    <<probed, shipping, knows, archived, finalized, newest, has, evicted, copied, forgot, ended,
      origin, requests, round, calm, undone, early, admitted,
      IF Notifies THEN recorded ELSE {}, IF Responses THEN reached ELSE 0>>
=============================================================================
