------------------------------ MODULE Tiering ------------------------------
(***************************************************************************)
(* One path's object in the archive: an external store behind the cluster  *)
(* that fails, lags and loses answers.  To ship, a node reads the head by  *)
(* a quorum, looks at what the archive holds, and sends the head there to  *)
(* replace what it saw, on condition that this is still there.  Any node   *)
(* may ship, and two may at once.                                          *)
(*                                                                         *)
(* The archive identifies an object by the etag of its bytes, and the same *)
(* bytes may come again.  So the condition of a long-delayed request may   *)
(* hold by accident, and an old body replace a new one that has the bytes  *)
(* of a still older one.  Hence a body may be evicted from the disks only  *)
(* when its archive record is settled: no older request can be alive.  A   *)
(* request's lifetime begins when its head is read, and not at the look: a *)
(* node that read a head long ago and looks only now would send an old     *)
(* request, too.                                                           *)
(*                                                                         *)
(* The archive itself is not here, nor is the register.  An action changes *)
(* only what one node knows, and facts that nodes report to each other, so *)
(* a look may find anything.  That is sound for a replay, as the archive   *)
(* leaves no trace; TieringMC adds an archive, its requests, and a chain   *)
(* of heads, and shows that nothing is lost.  TieringTrace replays what    *)
(* nodes really did, beside what they did to the register: hence the names *)
(* TieringInit, TieringNext and TieringSpec.  impl/protocol/tiering.py has *)
(* the same actions.                                                       *)
(***************************************************************************)
EXTENDS Integers

VARIABLES
    looked,        \* [node -> Look]        the node's last look, until it has led to a request
    shipping,      \* [node -> generation]  what it has sent and not had an answer to; 0 for nothing
    knows,         \* [node -> generation]  what the archive holds, according to the node's last
                   \* look or answer
    archived,      \* [node -> generation]  durable: what the archive is recorded to hold, or
                   \* something newer
    settled,       \* [node -> BOOLEAN]     durable: no request of an older generation is alive any
                   \* more
    sent,          \* the generations of all bodies ever sent: those that an object of ours may have
    recorded       \* [generation, settled]: all that any node has recorded, and may report to the
                   \* others

tieringVars == <<looked, shipping, knows, archived, settled, sent, recorded>>

-----------------------------------------------------------------------------
(* A head as a quorum reported it, and an object as found. *)
HeadRead == [generation : Nat, deleted : BOOLEAN, etag : Nat]
ObjectFound == [present : BOOLEAN, generation : Nat, etag : Nat]

NoObject == [present |-> FALSE, generation |-> 0, etag |-> 0]

(* A look: both of these, with the record at that time. *)
NoLook == [head   |-> [generation |-> 0, deleted |-> FALSE, etag |-> 0],
           found  |-> NoObject,
           record |-> 0]

(* What a look shows the archive to hold.  An object from elsewhere has generation *)
(* 0.  If the head is deleted, an empty archive is just what that head should      *)
(* leave there; for any other head, it may be left by anything that was deleted.   *)
Shows(look) ==
    CASE look.found.present                       -> look.found.generation
      [] ~look.found.present /\ look.head.deleted  -> look.head.generation
      [] ~look.found.present /\ ~look.head.deleted -> 0

(* The condition of a request: the archive still holds what was seen. *)
EtagIs(etag) == [kind |-> "etag_is", etag |-> etag]
Absent == [kind |-> "absent", etag |-> 0]

Unchanged(found) == IF found.present THEN EtagIs(found.etag) ELSE Absent

TieringInit(nodes) ==
    /\ looked = [n \in nodes |-> NoLook]
    /\ shipping = [n \in nodes |-> 0]
    /\ knows = [n \in nodes |-> 0]
    /\ archived = [n \in nodes |-> 0]
    /\ settled = [n \in nodes |-> FALSE]
    /\ sent = {}
    /\ recorded = {}

-----------------------------------------------------------------------------
(* Look at the archive, with the head that a quorum reported before.  An object  *)
(* that claims one of our generations was sent by one of our nodes.  A look      *)
(* abandons whatever this node is still waiting for: that answer may never come. *)
Look(n, head, found) ==
    /\ head.generation > 0
    /\ found.present = (found.etag # 0)
    /\ found.generation > 0 => found.present
    /\ found.generation > 0 => found.generation \in sent
    /\ looked' = [looked EXCEPT ![n] = [head |-> head, found |-> found, record |-> archived[n]]]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = Shows([head |-> head, found |-> found])]
    /\ UNCHANGED <<archived, settled, sent, recorded>>

(* Send the head that was read: only over something older, and on condition that the      *)
(* archive still holds what was seen.  A look is good for one request: after that, only   *)
(* another look can show whether it arrived.  And it must be sent soon after the head was *)
(* read; otherwise, the request may be alive when others rely on its being dead (Settle). *)
Ship(n, condition, inTime) ==
    /\ inTime
    /\ looked[n].head.generation > looked[n].found.generation
    /\ looked[n].head.deleted => looked[n].found.present
    /\ condition = Unchanged(looked[n].found)
    /\ shipping' = [shipping EXCEPT ![n] = looked[n].head.generation]
    /\ sent' = IF looked[n].head.deleted THEN sent ELSE sent \cup {looked[n].head.generation}
    /\ looked' = [looked EXCEPT ![n] = NoLook]
    /\ UNCHANGED <<knows, archived, settled, recorded>>

(* A look that leads to nothing is forgotten: there was nothing to do, or it is too old. *)
GiveUp(n) ==
    /\ looked' = [looked EXCEPT ![n] = NoLook]
    /\ UNCHANGED <<shipping, knows, archived, settled, sent, recorded>>

(* The archive answers that it has carried out the request. *)
Shipped(n, generation) ==
    /\ generation > 0
    /\ generation = shipping[n]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = generation]
    /\ UNCHANGED <<looked, archived, settled, sent, recorded>>

-----------------------------------------------------------------------------
(* Record what the archive holds, because of an answer, a look, or another node's      *)
(* record.  Nothing came before the first generation, so no older request can be       *)
(* alive.  And what is settled once is settled for all nodes, as nothing older is ever *)
(* sent again.  A record only grows, because reports from other nodes may be late.     *)
Confirm(n, generation, by, isSettled) ==
    /\ by = "told" => [generation |-> generation, settled |-> isSettled] \in recorded
    /\ by # "told" => generation = knows[n]
    /\ by # "told" => isSettled = (generation = 1)
    /\ generation > archived[n] \/ (generation = archived[n] /\ isSettled /\ ~settled[n])
    /\ archived' = [archived EXCEPT ![n] = generation]
    /\ settled' = [settled EXCEPT ![n] = isSettled]
    /\ recorded' = recorded \cup {[generation |-> generation, settled |-> isSettled]}
    /\ UNCHANGED <<looked, shipping, knows, sent>>

(* Another look, a request's maximum lifetime after the record was    *)
(* made: every request for a head that was read before is dead, and   *)
(* the archive still holds what is recorded.  So it will from now on. *)
Settle(n, generation, waited) ==
    /\ waited
    /\ generation > 0
    /\ generation = archived[n]
    /\ ~settled[n]
    /\ Shows(looked[n]) = generation
    /\ looked[n].record = generation
    /\ settled' = [settled EXCEPT ![n] = TRUE]
    /\ recorded' = recorded \cup {[generation |-> generation, settled |-> TRUE]}
    /\ UNCHANGED <<looked, shipping, knows, archived, sent>>

(* The archive holds something older, or nothing: an old       *)
(* request arrived after all.  The head must be shipped again. *)
Doubt(n) ==
    /\ looked[n] # NoLook
    /\ Shows(looked[n]) < archived[n]
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ settled' = [settled EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<looked, shipping, knows, sent, recorded>>

(* The body of the head that this replica has accepted may be deleted from *)
(* its disk.  Something newer in the archive is enough: only what a quorum *)
(* has agreed on is ever shipped, so this body is no longer needed.  But   *)
(* if a part of it was copied for an upload, both are one file, and it     *)
(* stays until the upload is over: the archive has nothing for the upload. *)
Evict(n, generation, isUploading) ==
    /\ archived[n] >= generation
    /\ settled[n]
    /\ ~isUploading
    /\ UNCHANGED tieringVars

(* A replica forgets a head without versions (Collect of Healing), and its archive record  *)
(* with it.  After that, no node is left to ship the deletion again, so it must be settled *)
(* in the archive, unless the path is not archived: whatever a late request restored would *)
(* stay there.  `generation` is the deletion's.  It is 0 for a vacant head, which is none: *)
(* either nothing was ever written, or some replica has already forgotten the deletion.    *)
ForgetRecord(n, generation, isTiered) ==
    /\ archived[n] = 0 => (generation = 0 \/ ~isTiered)
    /\ archived[n] > 0 => archived[n] >= generation
    /\ archived[n] > 0 => (generation = 0 \/ settled[n])
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ settled' = [settled EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<looked, shipping, knows, sent, recorded>>

(* Acknowledge a write-through to its client. *)
Answer(n, generation) ==
    /\ knows[n] >= generation
    /\ UNCHANGED tieringVars

(* A process dies and comes back: its records are     *)
(* durable, but its looks and requests are forgotten. *)
Forget(n) ==
    /\ looked' = [looked EXCEPT ![n] = NoLook]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = 0]
    /\ UNCHANGED <<archived, settled, sent, recorded>>

(* The row of one path is lost, and its archive record with it. *)
LoseRecord(n) ==
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ settled' = [settled EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<looked, shipping, knows, sent, recorded>>

(* A node's disk is lost, and its archive records with it: it looks at the archive again. *)
ForgetAll(n) ==
    /\ looked' = [looked EXCEPT ![n] = NoLook]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = 0]
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ settled' = [settled EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<sent, recorded>>

-----------------------------------------------------------------------------
(* Nodes are those that have a record.  A node that says that it has waited may be wrong here: *)
(* whether it is right depends on the requests that are alive (TieringMC).                     *)
TieringNext ==
    \E n \in DOMAIN archived :
        \/ \E read \in HeadRead, found \in ObjectFound : Look(n, read, found)
        \/ Ship(n, Unchanged(looked[n].found), TRUE)
        \/ Shipped(n, shipping[n]) \/ GiveUp(n)
        \/ \E by \in {"ship", "look"} : Confirm(n, knows[n], by, knows[n] = 1)
        \/ \E record \in recorded : Confirm(n, record.generation, "told", record.settled)
        \/ Settle(n, archived[n], TRUE) \/ Doubt(n)
        \/ Evict(n, archived[n], FALSE) \/ Answer(n, knows[n])
        \/ ForgetRecord(n, archived[n], TRUE) \/ LoseRecord(n)
        \/ Forget(n) \/ ForgetAll(n)

TieringSteps == [][TieringNext]_tieringVars

TieringSpec == (\E nodes \in SUBSET Nat : TieringInit(nodes)) /\ TieringSteps

-----------------------------------------------------------------------------
TieringTypeOK ==
    LET nodes == DOMAIN archived IN
    /\ looked \in [nodes -> {NoLook} \cup [head : HeadRead, found : ObjectFound, record : Nat]]
    /\ shipping \in [nodes -> Nat]
    /\ knows \in [nodes -> Nat]
    /\ archived \in [nodes -> Nat]
    /\ settled \in [nodes -> BOOLEAN]
    /\ sent \subseteq Nat
    /\ recorded \subseteq [generation : Nat, settled : BOOLEAN]

THEOREM EachVariableOfTieringHasItsType == TieringSpec => []TieringTypeOK
=============================================================================
