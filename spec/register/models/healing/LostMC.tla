------------------------------- MODULE LostMC -------------------------------
(***************************************************************************)
(* Bounded models of a lost disk, and of a lost row, with the invariants   *)
(* of RegisterPromises: clients must not notice.                           *)
(*                                                                         *)
(* In each model, one node loses its disk.  If a write quorum lost theirs  *)
(* at once, what they had acknowledged would be gone, and no protocol      *)
(* could help.                                                             *)
(***************************************************************************)
EXTENDS HealingMC

CONSTANTS
    Losers,        \* the nodes that lose their disk, once each
    Gathers        \* whether they may also come back through reports of the others (Back), and not
                   \* only through promises (Rejoin)

ASSUME Losers \subseteq Node /\ Gathers \in BOOLEAN

(* Each node that comes back asks the others what they have in a read of its own. *)
Question(n) == 100 + n

MCLose(n) ==
    /\ disk[n].generation = 1
    /\ Lose(n)
    /\ UNCHANGED history

MCFenceDisk(c, n) ==
    /\ c \notin disk[n].fencedBy
    /\ FenceDisk(c, n)
    /\ UNCHANGED history

MCGather(n) ==
    /\ Gathers
    /\ HGather(n, Question(n))

MCNotify(s, n) ==
    /\ s # n
    /\ Question(n) \in DOMAIN reads
    /\ ReportsBy(s, Question(n)) = {}
    /\ Report(s, Question(n))
    /\ UNCHANGED history

MCBack(n, counted) ==
    /\ \E q \in DOMAIN reads : Back(n, q, counted)
    /\ UNCHANGED history

ComesBack ==
    /\ \/ \E n \in Losers : MCLose(n) \/ MCGather(n)
       \/ \E n \in Losers, c \in Node : MCFenceDisk(c, n) \/ MCNotify(c, n)
       \/ \E n \in Losers, counted \in SUBSET Replicas : HRejoin(n, counted) \/ MCBack(n, counted)
    /\ UNCHANGED restarts

LostSpec == MCInit /\ [][MCNext \/ ComesBack]_modelVars

(* No fast path, and no quorum larger than necessary.  The losers serve no *)
(* clients, but come back, and each other node has one write.              *)
DuelNext ==
    /\ \/ \E c \in Coordinators, b \in Ballot : HPrepare(c, b)
       \/ \E n \in Losers, b \in Ballot : disk[n].behind /\ HPrepare(n, b)
       \/ \E c \in Coordinators, change \in Change, counted \in Enough(ReadQuorum) :
              change.write = c - 1 /\ HPropose(c, counted, change, None)
       \/ \E c \in Coordinators, b \in DOMAIN proposed, counted \in Enough(WriteQuorum) :
              HAcknowledge(c, b, counted)
       \/ \E r \in Replicas, b \in Ballot : HPromise(r, b)
       \/ \E r \in Replicas, b \in DOMAIN proposed : HAccept(r, b)
       \/ \E q \in ReadId : MCReadBegins(q) \/ \E r \in Replicas : MCReport(r, q)
       \/ \E q \in ReadId, b \in {None} \cup DOMAIN proposed,
              counted \in Enough(Max(WriteQuorum, ReadQuorum)) :
              HRead(q, counted, b)
    /\ UNCHANGED restarts

DuelSpec == MCInit /\ [][DuelNext \/ ComesBack]_modelVars
ForgottenSpec == HealInit /\ [][HealNext \/ ComesBack]_modelVars

(* A path begins with a claim that has reached no other replica yet, and a read that has counted *)
(* the claimant's vote.                                                                          *)
ClaimNext ==
    CASE proposed = <<>> -> HClaim(Preferred, Written, None) /\ UNCHANGED restarts
      [] proposed # <<>> /\ reads = <<>> ->
             /\ \E q \in ReadId : MCReadBegins(q) \/ HReport(Preferred, q)
             /\ UNCHANGED restarts
      [] OTHER -> HealNext \/ ComesBack

ClaimSpec == MCInit /\ [][ClaimNext]_modelVars

(* A row is corrupted on the disk of one of the losers, and later its register is recovered. *)
CorruptNext ==
    \/ DuelNext
    \/ /\ \/ \E n \in Losers, b \in Ballot : HPrepare(n, b)
          \/ \E n \in Losers, counted \in SUBSET Replicas : HRejoin(n, counted)
       /\ UNCHANGED restarts

CorruptSpec == MCInit /\ [][CorruptNext]_modelVars

-----------------------------------------------------------------------------
THEOREM ALostDiskBreaksNoPromise == LostSpec => []Promises
THEOREM ALostDiskDuringARaceBreaksNoPromise == DuelSpec => []Promises
THEOREM ALostClaimBreaksNoPromise == ClaimSpec => []Promises
THEOREM ALostDiskBringsNothingBackThatWasDeleted == ForgottenSpec => []Promises
THEOREM ACorruptRowBreaksNoPromise == CorruptSpec => []Promises

-----------------------------------------------------------------------------
(* The ballots of a node that claims and loses its disk, and of another one that writes. *)
LostBallots == { BallotOf(1, 2), BallotOf(2, 1) }
(* Those of two others, and of a node that comes back below both, or above both. *)
DuelBallots == { BallotOf(1, 1), BallotOf(1, 2), BallotOf(1, 3) }
AboveBallots == { BallotOf(1, 2), BallotOf(1, 3), BallotOf(2, 1) }
GuestBallots == { BallotOf(1, 4), BallotOf(2, 2), BallotOf(2, 4) }
TwoPuts == { Plain("put", 1, 1), Plain("put", 2, 2) }
OneOfEach == { Plain("put", 1, 1), Plain("read", NoWrite, NoEtag) }
=============================================================================
