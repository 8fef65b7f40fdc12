------------------------------ MODULE Tiering ------------------------------
(***************************************************************************)
(* One path's object in the origin: an external store behind the cluster   *)
(* that fails, lags and loses responses.  To ship, a node reads the head   *)
(* by a quorum, probes what the origin holds, and sends the head there to  *)
(* replace what it saw, on condition that this is still there.  Any node   *)
(* may ship, and two may at once.                                          *)
(*                                                                         *)
(* The origin identifies an object by the etag of its bytes, and the same  *)
(* bytes may come again.  So the condition of a long-delayed request may   *)
(* hold by accident, and an old body replace a new one that has the bytes  *)
(* of a still older one.  Hence such a body is evicted from the disks only *)
(* when its origin record is finalized: no older request can be alive.  A  *)
(* request's lifetime begins when its head is read, and not at the probe:  *)
(* a node that read a head long ago and probes only now would send an old  *)
(* request, too.                                                           *)
(*                                                                         *)
(* Others may write to the origin, though they should not.  Their object   *)
(* is replaced only if the cluster has admitted it: it is older than the   *)
(* attachment, or of a forgotten register of this path, or a client has    *)
(* seen it, or an operator has given it up.  Any other object is a         *)
(* conflict: no step ships the head, and so none evicts it.                *)
(*                                                                         *)
(* The origin itself is not here, nor is the register.  An action changes  *)
(* only what one node knows, and facts that nodes report to each other, so *)
(* a probe may find anything.  That is sound for a replay, as the origin   *)
(* leaves no trace; TieringMC adds an origin, its requests, and a chain    *)
(* of heads, and shows that nothing is lost.  TieringTrace replays what    *)
(* nodes really did, beside what they did to the register: hence the names *)
(* TieringInit, TieringNext and TieringSpec.  impl/protocol/tiering.py has *)
(* the rules, and impl/origin/exclusive/shipping/shipper.py takes the      *)
(* steps.                                                                  *)
(***************************************************************************)
EXTENDS Integers

VARIABLES
    probed,        \* [node -> Probe]       the node's last probe, until it has led to a request
    shipping,      \* [node -> generation]  what it has sent and not had a response to; 0 for
                   \* nothing
    knows,         \* [node -> generation]  what the origin holds, according to the node's last
                   \* probe or response
    archived,      \* [node -> generation]  durable: what the origin is recorded to hold, or
                   \* something newer
    finalized,     \* [node -> BOOLEAN]     durable: no request of an older generation is alive any
                   \* more
    sent,          \* the generations of all bodies ever sent: those that an object of ours may have
    admitted,      \* the etags of the objects of other writers that may be replaced
    recorded       \* [generation, finalized]: all that any node has recorded, and may report to the
                   \* others

tieringVars == <<probed, shipping, knows, archived, finalized, sent, recorded, admitted>>

-----------------------------------------------------------------------------
(* A head as a quorum reported it, and an object as found. *)
HeadRead == [generation : Nat, deleted : BOOLEAN, etag : Nat]
ObjectFound == [present : BOOLEAN, generation : Nat, etag : Nat]

NoObject == [present |-> FALSE, generation |-> 0, etag |-> 0]

(* A probe: both of these, with the record at that time. *)
NoProbe == [head   |-> [generation |-> 0, deleted |-> FALSE, etag |-> 0],
            found  |-> NoObject,
            record |-> 0]

(* What a probe shows the origin to hold.  An object from elsewhere has           *)
(* generation 0.  If the head is deleted, an empty origin is just what that head  *)
(* should leave there; for any other head, it may be left by anything that was    *)
(* deleted.                                                                       *)
Shows(probe) ==
    CASE probe.found.present                       -> probe.found.generation
      [] ~probe.found.present /\ probe.head.deleted  -> probe.head.generation
      [] ~probe.found.present /\ ~probe.head.deleted -> 0

(* The condition of a request: the origin still holds what was seen.  *)
EtagIs(etag) == [kind |-> "etag_is", etag |-> etag]
Absent == [kind |-> "absent", etag |-> 0]

Unchanged(found) == IF found.present THEN EtagIs(found.etag) ELSE Absent

TieringInit(nodes) ==
    /\ probed = [n \in nodes |-> NoProbe]
    /\ shipping = [n \in nodes |-> 0]
    /\ knows = [n \in nodes |-> 0]
    /\ archived = [n \in nodes |-> 0]
    /\ finalized = [n \in nodes |-> FALSE]
    /\ sent = {}
    /\ recorded = {}
    /\ admitted = {}

-----------------------------------------------------------------------------
(* The etag of an object in the origin goes into the register,  *)
(* and stays there through all later changes of the path.       *)
Admit(etag) ==
    /\ admitted' = admitted \cup {etag}
    /\ UNCHANGED <<probed, shipping, knows, archived, finalized, sent, recorded>>

IsConflict(found) == found.present /\ found.generation = 0 /\ found.etag \notin admitted

(* Probe the origin, with the head that a quorum reported before.  An object     *)
(* that claims one of our generations was sent by one of our nodes.  A probe     *)
(* abandons whatever this node is still waiting for: that answer may never come. *)
Probe(n, head, found) ==
    /\ head.generation > 0
    /\ found.present = (found.etag # 0)
    /\ found.generation > 0 => found.present
    /\ found.generation > 0 => found.generation \in sent
    /\ probed' = [probed EXCEPT ![n] = [head |-> head, found |-> found, record |-> archived[n]]]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = Shows([head |-> head, found |-> found])]
    /\ UNCHANGED <<archived, finalized, sent, recorded, admitted>>

(* Begin the multipart upload of a large body.  Its label names the head's *)
(* generation, but it is no object until a Ship of that head completes it. *)
Stage(generation) ==
    /\ sent' = sent \cup {generation}
    /\ UNCHANGED <<probed, shipping, knows, archived, finalized, recorded, admitted>>

(* Send the head that was read: only over something older, and on condition that the     *)
(* origin still holds what was seen.  A probe is good for one request: after that, only  *)
(* another probe can show whether it arrived.  And it must be sent soon after the head   *)
(* was read; otherwise, the request may be alive when others rely on its being dead      *)
(* (Finalize).                                                                           *)
Ship(n, condition, inTime) ==
    /\ inTime
    /\ probed[n].head.generation > probed[n].found.generation
    /\ probed[n].head.deleted => probed[n].found.present
    /\ ~IsConflict(probed[n].found)
    /\ condition = Unchanged(probed[n].found)
    /\ shipping' = [shipping EXCEPT ![n] = probed[n].head.generation]
    /\ sent' = IF probed[n].head.deleted THEN sent ELSE sent \cup {probed[n].head.generation}
    /\ probed' = [probed EXCEPT ![n] = NoProbe]
    /\ UNCHANGED <<knows, archived, finalized, recorded, admitted>>

(* A probe that leads to nothing is forgotten: there was nothing to do, or it is too old. *)
GiveUp(n) ==
    /\ probed' = [probed EXCEPT ![n] = NoProbe]
    /\ UNCHANGED <<shipping, knows, archived, finalized, sent, recorded, admitted>>

(* The origin answers that it has executed the request.  *)
Shipped(n, generation) ==
    /\ generation > 0
    /\ generation = shipping[n]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = generation]
    /\ UNCHANGED <<probed, archived, finalized, sent, recorded, admitted>>

-----------------------------------------------------------------------------
(* Record what the origin holds, because of a response, a probe, or another node's    *)
(* record.  Nothing came before a register's first shipment, so no older request is   *)
(* alive.  And what is finalized once is finalized for all nodes, as nothing older is *)
(* ever sent again.  A record only grows, because reports from other nodes may be     *)
(* late.                                                                              *)
Confirm(n, generation, by, isFinalized, isFirst) ==
    /\ by = "learned" => [generation |-> generation, finalized |-> isFinalized] \in recorded
    /\ by # "learned" => generation = knows[n]
    /\ by # "learned" => isFinalized = isFirst
    /\ generation > archived[n] \/ (generation = archived[n] /\ isFinalized /\ ~finalized[n])
    /\ archived' = [archived EXCEPT ![n] = generation]
    /\ finalized' = [finalized EXCEPT ![n] = isFinalized]
    /\ recorded' = recorded \cup {[generation |-> generation, finalized |-> isFinalized]}
    /\ UNCHANGED <<probed, shipping, knows, sent, admitted>>

(* Another probe, a request's maximum lifetime after the record was   *)
(* made: every request for a head that was read before is dead, and   *)
(* the origin still holds what is recorded.  So it will from now on.  *)
Finalize(n, generation, waited) ==
    /\ waited
    /\ generation > 0
    /\ generation = archived[n]
    /\ ~finalized[n]
    /\ Shows(probed[n]) = generation
    /\ probed[n].record = generation
    /\ finalized' = [finalized EXCEPT ![n] = TRUE]
    /\ recorded' = recorded \cup {[generation |-> generation, finalized |-> TRUE]}
    /\ UNCHANGED <<probed, shipping, knows, archived, sent, admitted>>

(* The origin holds something older, or nothing: an old        *)
(* request arrived after all.  The head must be shipped again. *)
Invalidate(n) ==
    /\ probed[n] # NoProbe
    /\ Shows(probed[n]) < archived[n]
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ finalized' = [finalized EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<probed, shipping, knows, sent, recorded, admitted>>

(* The body of the head that this replica has accepted may be deleted from *)
(* its disk.  Something newer in the origin is enough: only what a quorum  *)
(* has agreed on is ever shipped, so this body is no longer needed.  But   *)
(* if a part of it was copied for an upload, both are one file, and it     *)
(* stays until the upload is over: the origin has nothing for the upload.  *)
(* A late request names older bytes in its condition, so only a body whose *)
(* bytes have returned must wait until no such request is alive.           *)
Evict(n, generation, hasReturned, isUploading) ==
    /\ archived[n] >= generation
    /\ hasReturned => finalized[n]
    /\ ~isUploading
    /\ UNCHANGED tieringVars

(* A replica forgets a head without versions (Collect of Healing), and its origin record   *)
(* with it.  After that, no node is left to ship the deletion again, so it must be         *)
(* finalized in the origin, unless the path is not archived: whatever a late request       *)
(* restored would stay there.  `generation` is the deletion's.  It is 0 for a vacant head, *)
(* which is none: either nothing was ever written, or some replica has already forgotten   *)
(* the deletion.                                                                           *)
ForgetRecord(n, generation, isTiered) ==
    /\ archived[n] = 0 => (generation = 0 \/ ~isTiered)
    /\ archived[n] > 0 => archived[n] >= generation
    /\ archived[n] > 0 => (generation = 0 \/ finalized[n])
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ finalized' = [finalized EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<probed, shipping, knows, sent, recorded, admitted>>

(* Acknowledge a write-through to its client. *)
Respond(n, generation) ==
    /\ knows[n] >= generation
    /\ UNCHANGED tieringVars

(* A process dies and comes back: its records are *)
(* durable, but its probes and requests are       *)
(* forgotten.                                     *)
Forget(n) ==
    /\ probed' = [probed EXCEPT ![n] = NoProbe]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = 0]
    /\ UNCHANGED <<archived, finalized, sent, recorded, admitted>>

(* The row of one path is lost, and its origin record with it.  *)
LoseRecord(n) ==
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ finalized' = [finalized EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<probed, shipping, knows, sent, recorded, admitted>>

(* A node's disk is lost, and its origin records with it: it probes the origin again.   *)
ForgetAll(n) ==
    /\ probed' = [probed EXCEPT ![n] = NoProbe]
    /\ shipping' = [shipping EXCEPT ![n] = 0]
    /\ knows' = [knows EXCEPT ![n] = 0]
    /\ archived' = [archived EXCEPT ![n] = 0]
    /\ finalized' = [finalized EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<sent, recorded, admitted>>

-----------------------------------------------------------------------------
(* Nodes are those that have a record.  A node that says that it has waited may be wrong here: *)
(* whether it is right depends on the requests that are alive (TieringMC).  So may one that    *)
(* says that a head is the first, or that its bytes have not returned.                         *)
TieringNext ==
    \E n \in DOMAIN archived :
        \/ \E read \in HeadRead, found \in ObjectFound :
               Probe(n, read, found) \/ Admit(found.etag)
        \/ \E read \in HeadRead : Stage(read.generation)
        \/ Ship(n, Unchanged(probed[n].found), TRUE)
        \/ Shipped(n, shipping[n]) \/ GiveUp(n)
        \/ \E by \in {"ship", "probe"}, isFirst \in BOOLEAN :
               Confirm(n, knows[n], by, isFirst, isFirst)
        \/ \E record \in recorded :
               Confirm(n, record.generation, "learned", record.finalized, FALSE)
        \/ Finalize(n, archived[n], TRUE) \/ Invalidate(n)
        \/ Evict(n, archived[n], FALSE, FALSE) \/ Respond(n, knows[n])
        \/ ForgetRecord(n, archived[n], TRUE) \/ LoseRecord(n)
        \/ Forget(n) \/ ForgetAll(n)

TieringSteps == [][TieringNext]_tieringVars

TieringSpec == (\E nodes \in SUBSET Nat : TieringInit(nodes)) /\ TieringSteps

-----------------------------------------------------------------------------
TieringTypeOK ==
    LET nodes == DOMAIN archived IN
    /\ probed \in [nodes -> {NoProbe} \cup [head : HeadRead, found : ObjectFound, record : Nat]]
    /\ shipping \in [nodes -> Nat]
    /\ knows \in [nodes -> Nat]
    /\ archived \in [nodes -> Nat]
    /\ finalized \in [nodes -> BOOLEAN]
    /\ sent \subseteq Nat
    /\ admitted \subseteq Nat
    /\ recorded \subseteq [generation : Nat, finalized : BOOLEAN]

THEOREM EachVariableOfTieringHasItsType == TieringSpec => []TieringTypeOK
=============================================================================
