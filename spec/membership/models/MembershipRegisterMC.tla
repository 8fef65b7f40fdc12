------------------------ MODULE MembershipRegisterMC ------------------------
(***************************************************************************)
(* The membership is kept in a register of the cluster, which moves like   *)
(* any other.  Membership takes its epochs for granted; here that register *)
(* is the path, and operators race to write it.  As in MongoDB's logless   *)
(* reconfiguration, two state machines are composed: the register chooses  *)
(* each epoch by the quorums of the epoch before.                          *)
(*                                                                         *)
(* An operator decides on a change from the epoch that its node is in, and *)
(* writes it on condition that the register still has that epoch.  Nodes   *)
(* enter an epoch only once it is chosen, which may be much later.  The    *)
(* theorem is that each epoch is still a step of Membership then.          *)
(*                                                                         *)
(* The code: impl/node/membership/register.py, changes.py and driver.py.   *)
(***************************************************************************)
EXTENDS MembershipMC

CONSTANT Sides     \* where operators may want the slot

VARIABLE change    \* the changes so far; the b-th is written with ballot b

allVars == <<vars, change>>

(* The epochs after the writes of a head.  A change whose condition fails has no effect. *)
RECURSIVE EpochsOf(_)
EpochsOf(head) ==
    IF head = <<>> THEN <<Stable(First)>>
    ELSE LET before == EpochsOf(SubSeq(head, 1, Len(head) - 1))
             last == change[head[Len(head)]]
         IN  IF last.after = Len(before) THEN Append(before, last.view) ELSE before

Decide(view) ==
    /\ Len(change) + 1 \in Ballot
    /\ change' = Append(change, [after |-> Now, view |-> view])

(* The driver has waited until the receiver recorded this epoch, and had nothing of the slot. *)
DecideToBegin(side) ==
    LET view == [source |-> Last.target, target |-> side] IN
    /\ ~IsMoving(Last)
    /\ Cardinality(Gaining(view)) = 1
    /\ \A n \in Gaining(view) : ~row[n].exists
    /\ Decide(view)
    /\ kept' = Recorded(Gaining(view))
    /\ UNCHANGED <<epochs, row, attempt, copy>>

DecideToEnd ==
    /\ IsMoving(Last)
    /\ Decide(Stable(Last.source)) \/ (HasReceived /\ Decide(Stable(Last.target)))
    /\ UNCHANGED vars

(* The first node enters the next epoch. *)
Enter(b) ==
    /\ Chosen(b)
    /\ Len(EpochsOf(attempt[b].head)) > Now
    /\ epochs' = EpochsOf(attempt[b].head)
    /\ copy' = NoCopy
    /\ UNCHANGED <<kept, row, attempt>>

(* Messages arrive one by one.  An operator's node is never behind the epoch that it has read. *)
WriteNext ==
    \E b \in DOMAIN change, n \in Node :
        \/ \E e \in change[b].after..Now : Promise({n}, b, e)
        \/ Accept({n}, b)

RegisterNext ==
    \/ DecideToEnd \/ \E replicas \in Sides : DecideToBegin(Majority(replicas))
    \/ /\ \/ WriteNext \/ ReadNext \/ CopyNext
          \/ \E n \in Node : Fence({n}) \/ Drop(n)
          \/ \E b \in Ballot : Enter(b)
       /\ UNCHANGED change

RegisterSpec == Init /\ change = <<>> /\ [][RegisterNext]_allVars

-----------------------------------------------------------------------------
(* No two operators are told that their change made the same epoch. *)
OneMembershipPerEpoch ==
    \A b \in Ballot : Chosen(b) =>
        LET chosen == EpochsOf(attempt[b].head)
        IN  Includes(epochs, chosen) \/ Includes(chosen, epochs)

(* What was true when the change was decided is still true when it takes effect. *)
EpochsAreSteps ==
    [][epochs' # epochs =>
           \/ Finish \/ Abandon
           \/ \E replicas \in Sides : Begin(Majority(replicas))]_allVars

THEOREM TheMembershipCanLiveInARegisterThatItMoves ==
    RegisterSpec =>
        EpochsAreSteps /\ [](OneMembershipPerEpoch /\ AgreementAcrossEpochs /\ EveryQuorumIsCurrent)

-----------------------------------------------------------------------------
EitherOther == { {2}, {3} }
=============================================================================
