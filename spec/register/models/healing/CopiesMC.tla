------------------------------ MODULE CopiesMC ------------------------------
(***************************************************************************)
(* A bounded model of rolled-back disks, with the invariants of            *)
(* RegisterPromises: a disk is copied once, and the copy is restored once. *)
(* It ends with a node that counts as having lost its disk; LostMC covers  *)
(* the rest.                                                               *)
(***************************************************************************)
EXTENDS Copies, LostMC

IsAwake(n) == ~asks[n]

(* Like DuelNext of LostMC without reads, except that a node that has *)
(* not compared yet does nothing, and each coordinator has one write. *)
AwakeNext ==
    \/ \E c \in Coordinators, b \in Ballot : IsAwake(c) /\ HPrepare(c, b)
    \/ \E c \in Coordinators, change \in Change, counted \in Enough(ReadQuorum) :
           IsAwake(c) /\ change.write = c - 1 /\ HPropose(c, counted, change, None)
    \/ \E c \in Coordinators, b \in DOMAIN proposed, counted \in Enough(WriteQuorum) :
           HAcknowledge(c, b, counted)
    \/ \E r \in Replicas, b \in Ballot : IsAwake(r) /\ HPromise(r, b)
    \/ \E r \in Replicas, b \in DOMAIN proposed : IsAwake(r) /\ HAccept(r, b)

(* The copy is made when something is promised and nothing accepted; then the   *)
(* watermark rises once, and one node sees it.  More of this would show nothing *)
(* new.                                                                         *)
CopyNext ==
    \/ \E n \in Losers : promised[n] # None /\ accepted[n] = None /\ copy[n] = NoCopy /\ Copy(n)
    \/ \E n \in Losers : copy[n] # NoCopy /\ watermark[n] = copy[n].watermark /\ Rise(n)
    \/ \E n \in Losers, c \in Node :
           disk[n].generation = 1 /\ (\A other \in Node : seen[other][n] < watermark[n]) /\ See(c, n)
    \/ \E n \in Losers : disk[n].generation = 1 /\ watermark[n] > copy[n].watermark /\ PutBack(n)
    \/ \E n \in Node : Compare(n)

(* A node that has seen the watermark may be restarted, too, before the other one compares. *)
MCStart(n) ==
    /\ restarts < RestartMax
    /\ \E other \in Losers : asks[other] /\ seen[n][other] > watermark[other]
    /\ Start(n)
    /\ restarts' = restarts + 1
    /\ UNCHANGED history

MCCopiesNext ==
    \/ AwakeNext /\ UNCHANGED <<restarts, copyVars>>
    \/ CopyNext /\ UNCHANGED <<restarts, history>>
    \/ \E n \in Node : MCStart(n)

MCCopiesSpec == MCInit /\ CopiesInit /\ [][MCCopiesNext]_<<modelVars, copyVars>>

THEOREM AnOldCopyOfADiskBreaksNoPromise == MCCopiesSpec => []Promises

CopyBallots == { BallotOf(1, 2), BallotOf(1, 3) }
=============================================================================
