------------------------------ MODULE Healing -------------------------------
(***************************************************************************)
(* How replicas forget deleted paths without anything coming back, and how *)
(* a node comes back that has lost its disk, or one row of it.             *)
(*                                                                         *)
(* A tombstone must be kept as long as some replica may hold something     *)
(* older, or may still accept it; otherwise, that would come back.  Once   *)
(* no replica can, each one forgets the tombstone independently.           *)
(*                                                                         *)
(* It must not forget its promise, below which nothing is accepted, nor    *)
(* how far the generations went.  Otherwise, an old request would bring    *)
(* back what was deleted, and a new object's generations would start again *)
(* at 1, where conditions, version ids and the origin would mistake them   *)
(* for old ones.  Keeping both for each path would take as much space as   *)
(* the tombstones, so a node keeps only the highest of each in the slot    *)
(* (`Floor`).                                                              *)
(*                                                                         *)
(* Adopt, by which a replica that was away catches up, is in Register, as  *)
(* it is a late Accept.                                                    *)
(*                                                                         *)
(* What this leaves out, besides what Register does: the other paths of    *)
(* the slot and of the disk.  Here a floor of any height may appear at any *)
(* time, whatever was forgotten of them.  And a disk takes all its paths   *)
(* with it, but to each of them that is one step.                          *)
(***************************************************************************)
EXTENDS Register

(* How many generations may have been forgotten in the slot.  Models replace this by a few. *)
SlotFloor == Nat

(* Nothing is there, but there were this many generations. *)
Vacant(generation) == [NoHead EXCEPT !.generation = generation]

(* The reports of replica s to a read which show that it holds what was accepted at b, or that *)
(* it holds nothing and accepts nothing older.  The latter must have been made after b was     *)
(* proposed: an earlier promise may be known to this replica alone, and be lost with its disk. *)
(* So a node begins a new read for each tombstone.                                             *)
Clearances(s, q, b) ==
    { report \in reads[q][s] : report.accepted = b \/ (report.accepted = None /\ report.passed >= b) }

(* If a request arrived twice, the collector may have seen only the lowest answer. *)
ClearedAt(s, q, b) ==
    LET ballots == { report.promised : report \in Clearances(s, q, b) }
    IN  CHOOSE low \in ballots : \A other \in ballots : low <= other

(* Forget a head without versions, once every replica has cleared that.  Every replica must have *)
(* reported, because one that did not may hold what was deleted; and the ballots must be equal,  *)
(* because two heads may share a generation.                                                     *)
(*                                                                                               *)
(* The replica takes over the highest promise that was reported.  A coordinator may still hold   *)
(* an earlier reply of another replica, with an older head.  If this one answered the same       *)
(* ballot with nothing, that older head would be found again.                                    *)
Collect(r, q, b, counted) ==
    /\ MayVote(r)
    /\ b # None
    /\ accepted[r] = b
    /\ head[r].versions = <<>>
    /\ counted = group.replicas
    /\ q \in DOMAIN reads
    /\ counted \subseteq DOMAIN reads[q]
    /\ \A s \in counted : Clearances(s, q, b) # {}
    /\ promised' = [promised EXCEPT ![r] = Most({promised[r]} \cup { ClearedAt(s, q, b) : s \in counted })]
    /\ accepted' = [accepted EXCEPT ![r] = None]
    /\ head' = [head EXCEPT ![r] = Vacant(head[r].generation)]
    /\ UNCHANGED <<group, used, proposed, reply, reads, disk>>

(* Where nothing is held, the slot's floor applies, which has risen with what was         *)
(* forgotten of other paths.  It is always safe to promise more, and to skip generations. *)
Floor(r, b, generation) ==
    /\ MayVote(r)
    /\ b # None
    /\ accepted[r] = None
    /\ b >= promised[r]
    /\ generation >= head[r].generation
    /\ promised' = [promised EXCEPT ![r] = b]
    /\ head' = [head EXCEPT ![r] = Vacant(generation)]
    /\ UNCHANGED <<group, accepted, used, proposed, reply, reads, disk>>

-----------------------------------------------------------------------------
(* How a node that lost its disk comes back.  It has forgotten what it promised and accepted, so *)
(* it is no longer an acceptor; yet its replies may still be on their way to a coordinator that  *)
(* counts them.  So first, all other nodes discard everything that it ever reported to them.     *)
(* Then whatever was decided with its vote is on the disks of others: it asks enough of them to  *)
(* overlap with every quorum that it was in, takes over what they have, and votes again.         *)

(* A node's disk is lost, and it begins another disk generation *)
(* on an empty one.  A node that is no replica has nothing to   *)
(* recover.                                                     *)
Lose(n) ==
    /\ disk' = [disk EXCEPT ![n] =
           [@ EXCEPT !.generation = @ + 1, !.behind = n \in group.replicas, !.fencedBy = {},
                     !.gatherings = {}]]
    /\ promised' = [promised EXCEPT ![n] = None]
    /\ accepted' = [accepted EXCEPT ![n] = None]
    /\ head' = [head EXCEPT ![n] = NoHead]
    /\ used' = [used EXCEPT ![n] = None]
    /\ reply' = [reply EXCEPT ![n] = [r \in Node |-> NoReply]]
    /\ UNCHANGED <<group, proposed, reads>>

(* Another node learns of it, and discards what the node had   *)
(* reported: above all its promises, which are no longer kept. *)
FenceDisk(c, n) ==
    /\ c # n
    /\ disk[n].behind
    /\ disk' = [disk EXCEPT ![n].fencedBy = @ \cup {c}]
    /\ reply' = [reply EXCEPT ![c][n] = NoReply]
    /\ UNCHANGED <<group, promised, accepted, head, used, proposed, reads>>

(* Enough others to include one of every write quorum that the node was in, *)
(* and one of every read quorum: as many as a write quorum has, or all.     *)
(* With a write quorum of one there are never enough: what the node         *)
(* acknowledged alone is gone.                                              *)
EnoughOthers ==
    Max(Overlapping(group.writeQuorum), Min(group.writeQuorum, Cardinality(group.replicas) - 1))

(* At which ballot a head is taken over.  If a write quorum of the others has accepted it, it is *)
(* chosen already, and one more vote for it changes nothing.  Any other head must be proposed    *)
(* anew.  To accept it at the old ballot would be a vote that this node may have promised not to *)
(* give: a read could return the head, and a later proposal replace it unseen (spec/FOUND.md).   *)
TakenOverAt(r, b, counted) ==
    LET found == Most({ reply[r][s].accepted : s \in counted })
        holders == { s \in counted : reply[r][s].accepted = found }
    IN  IF found = None \/ Cardinality(holders) >= group.writeQuorum THEN found ELSE b

(* Take over what the others have of a path, once they have promised the node's own ballot.  As  *)
(* they include one of every read quorum, that ballot is above all that this node had promised.  *)
(*                                                                                               *)
(* An acceptor also recovers in this way if it has lost only this path's register, because its   *)
(* row is corrupt.  Until then it is silent about the path, as any acceptor may be, so the loss  *)
(* itself is no step.  Nobody has discarded what it had promised, so the ballot must be above    *)
(* that, too; it keeps a durable upper bound of its promises, apart from the rows.               *)
Rejoin(r, b, counted) ==
    /\ r \in group.replicas
    /\ disk[r].behind => FencedByAll(r)
    /\ b = used[r]
    /\ b > promised[r]
    /\ b \notin DOMAIN proposed
    /\ counted \subseteq group.replicas \ {r}
    /\ Cardinality(counted) >= EnoughOthers
    /\ \A s \in counted : reply[r][s].promised = b
    /\ accepted' = [accepted EXCEPT ![r] = TakenOverAt(r, b, counted)]
    /\ head' = [head EXCEPT ![r] = Found(r, counted)]
    /\ promised' = [promised EXCEPT ![r] = b]
    /\ proposed' = IF TakenOverAt(r, b, counted) = b
                   THEN proposed @@ (b :> [head |-> Found(r, counted), next |-> None])
                   ELSE proposed
    /\ disk' = [disk EXCEPT ![r].behind = FALSE]
    /\ UNCHANGED <<group, used, reply, reads>>

(* Begin to ask the others what they have, once all of them know of the new disk        *)
(* generation.  They answer as they do to a read (Report).  As they have discarded what *)
(* the node reported in its earlier disk generations, no read counts that from now on.  *)
(* Otherwise, a replica that has answered here could accept an old request late, and a  *)
(* read count both as a quorum, though this node votes again without knowing of it      *)
(* (spec/FOUND.md).                                                                     *)
Gather(n, q) ==
    /\ disk[n].behind
    /\ FencedByAll(n)
    /\ q \notin DOMAIN reads
    /\ reads' = (q :> <<>>) @@ reads
    /\ disk' = [disk EXCEPT ![n].epoch = @ + 1, ![n].gatherings = @ \cup {q}]
    /\ UNCHANGED <<group, promised, accepted, head, used, proposed, reply>>

(* If enough others report that they have nothing of a path, this node has nothing   *)
(* either, and takes over the highest promise and the highest number of forgotten    *)
(* generations that they reported.  Only a read that it began for its present disk   *)
(* will do: older reports may precede its lost votes.  A node without a replica has  *)
(* nothing to recover.                                                               *)
ReportsOfOthers(n, q, counted) ==
    UNION { reads[q][s] : s \in counted \cap (group.replicas \ {n}) }

Back(n, q, counted) ==
    /\ disk[n].behind
    /\ FencedByAll(n)
    /\ q \in disk[n].gatherings
    /\ n \in group.replicas => counted \cap (group.replicas \ {n}) \subseteq DOMAIN reads[q]
    /\ n \in group.replicas => Cardinality(counted \cap (group.replicas \ {n})) >= EnoughOthers
    /\ n \in group.replicas =>
           \A report \in ReportsOfOthers(n, q, counted) : report.accepted = None
    /\ promised' = IF n \in group.replicas
                   THEN [promised EXCEPT ![n] =
                            Most({ report.promised : report \in ReportsOfOthers(n, q, counted) })]
                   ELSE promised
    /\ head' = IF n \in group.replicas
               THEN [head EXCEPT ![n] =
                        Vacant(Most({ report.generation :
                                      report \in ReportsOfOthers(n, q, counted) }))]
               ELSE head
    /\ disk' = [disk EXCEPT ![n].behind = FALSE]
    /\ UNCHANGED <<group, accepted, used, proposed, reply, reads>>

-----------------------------------------------------------------------------
(* Any number of disks may be lost here, and so may what was acknowledged.  RegisterProof shows *)
(* what clients can rely on in every behaviour.                                                 *)
HealingNext ==
    \/ Next
    \/ \E r \in Node, q \in DOMAIN reads : Collect(r, q, accepted[r], group.replicas)
    \/ \E r \in Node, b \in Ballot \cup Node, generation \in SlotFloor : Floor(r, b, generation)
    \/ \E n \in Node : Lose(n) \/ \E c \in Node : FenceDisk(c, n)
    \/ \E n \in Node, counted \in SUBSET Node :
           \/ Rejoin(n, used[n], counted)
           \/ \E q \in ReadId : Gather(n, q) \/ Back(n, q, counted)

HealingSteps == [][HealingNext]_vars

HealingSpec == Init /\ HealingSteps

THEOREM EachVariableKeepsItsType == HealingSpec => []TypeOK
=============================================================================
