------------------------------- MODULE Leases -------------------------------
(***************************************************************************)
(* Quorum read leases (Moraru, Andersen and Kaminsky, Paxos Quorum Leases, *)
(* 2014). Every request reads its bucket's register, which hardly ever     *)
(* changes.  A node that holds a lease answers such reads from memory, and *)
(* they are still linearizable.  So Bucket, and whatever else builds on    *)
(* registers, need not know of leases.                                     *)
(*                                                                         *)
(* A read that a quorum answers alike, each with a grant, is a lease.  Any *)
(* write quorum includes one of these replicas, and that one recalls the   *)
(* lease before it accepts anything.                                       *)
(*                                                                         *)
(* Of Register, only this is left: replicas accept ever higher ballots,    *)
(* and a ballot is chosen once a quorum has it.  There is one holder, as   *)
(* holders do not affect each other.  A message that is lost is a step     *)
(* that is never taken.                                                    *)
(*                                                                         *)
(* Time is a set of countdown timers that run at one rate (Lamport,        *)
(* Real-Time Model Checking Is Really Simple, 2005). No clocks are         *)
(* compared.  In the code, replicas wait a tenth longer than holders, so   *)
(* rates may differ by that much.                                          *)
(*                                                                         *)
(* The code is impl/node/coordinator/read_leases.py and                    *)
(* impl/node/replica/grants.py.                                            *)
(***************************************************************************)
EXTENDS Grants, Integers, FiniteSets

CONSTANTS
    Replica,
    Holder,
    Ballot,
    Duration       \* of a lease, in ticks

ASSUME LeasesLast == Duration \in Nat \ {0}

VARIABLES
    accepted,      \* [Replica -> Ballot]
    wait,          \* [Replica -> ticks until it may take its grant to have run out]
    recall,        \* [Replica -> how far it has come with a change]
    lease          \* [step, left, reports, ballot]: the holder's read, and then its lease

vars == <<granted, accepted, wait, recall, lease>>

Quorum == { q \in SUBSET Replica : 2 * Cardinality(q) > Cardinality(Replica) }
NoReport == -1
NoLease == [step |-> "none", left |-> 0, reports |-> [r \in Replica |-> NoReport], ballot |-> 0]

Init ==
    /\ granted = {}
    /\ accepted = [r \in Replica |-> 0]
    /\ wait = [r \in Replica |-> 0]
    /\ recall = [r \in Replica |-> "none"]
    /\ lease = NoLease

-----------------------------------------------------------------------------
(* The holder's time runs from before it asks, and so ends before that of any replica. *)
Ask ==
    /\ lease' = [NoLease EXCEPT !.step = "asking", !.left = Duration]
    /\ UNCHANGED <<granted, accepted, wait, recall>>

(* A replica reports, with a grant.  The request may be an old one, which nobody waits for. *)
Report(r) ==
    /\ recall[r] \notin {"sent", "released"}
    /\ Grant(r, Holder)
    /\ wait' = [wait EXCEPT ![r] = Duration]
    /\ \/ lease.step = "asking" /\ lease' = [lease EXCEPT !.reports[r] = accepted[r]]
       \/ UNCHANGED lease
    /\ UNCHANGED <<accepted, recall>>

Hold(b) ==
    /\ lease.step = "asking"
    /\ \E q \in Quorum : \A r \in q : lease.reports[r] = b
    /\ lease' = [NoLease EXCEPT !.step = "holding", !.left = lease.left, !.ballot = b]
    /\ UNCHANGED <<granted, accepted, wait, recall>>

(* A recall may overtake the grant that it is about.  So it ends a read in progress, too. *)
Release(r) ==
    /\ recall[r] = "sent"
    /\ lease' = NoLease
    /\ recall' = [recall EXCEPT ![r] = "released"]
    /\ UNCHANGED <<granted, accepted, wait>>

-----------------------------------------------------------------------------
(* A replica is asked to accept.  From here on, it grants nothing. *)
BeginChange(r) ==
    /\ recall[r] = "none"
    /\ recall' = [recall EXCEPT ![r] = "sent"]
    /\ UNCHANGED <<granted, accepted, wait, lease>>

EndRecall(r) ==
    /\ recall[r] # "none"
    /\ Recall(r, IF recall[r] = "released" THEN {Holder} ELSE {}, wait[r] = 0)
    /\ UNCHANGED <<accepted, wait, recall, lease>>

Accept(r, b) ==
    /\ recall[r] # "none"
    /\ MayChange(r)
    /\ b > accepted[r]
    /\ accepted' = [accepted EXCEPT ![r] = b]
    /\ recall' = [recall EXCEPT ![r] = "none"]
    /\ UNCHANGED <<granted, wait, lease>>

(* Grants are not written down.  A replica that starts assumes that it has just made one. *)
Restart(r) ==
    /\ wait' = [n \in Replica |-> IF n = r THEN Duration ELSE wait[n]]
    /\ recall' = [recall EXCEPT ![r] = "none"]
    /\ UNCHANGED <<granted, accepted, lease>>

Tick ==
    /\ wait' = [r \in Replica |-> IF wait[r] > 0 THEN wait[r] - 1 ELSE 0]
    /\ lease' = IF lease.left > 1 THEN [lease EXCEPT !.left = @ - 1] ELSE NoLease
    /\ UNCHANGED <<granted, accepted, recall>>

Next ==
    \/ Ask
    \/ Tick
    \/ \E b \in Ballot : Hold(b) \/ \E r \in Replica : Accept(r, b)
    \/ \E r \in Replica : Report(r) \/ BeginChange(r) \/ Release(r) \/ EndRecall(r) \/ Restart(r)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
    /\ granted \subseteq Replica \X {Holder}
    /\ accepted \in [Replica -> Ballot]
    /\ wait \in [Replica -> 0..Duration]
    /\ recall \in [Replica -> {"none", "sent", "released"}]
    /\ lease \in [step    : {"none", "asking", "holding"},
                  left    : 0..Duration,
                  reports : [Replica -> Ballot \cup {NoReport}],
                  ballot  : Ballot]

(* At any instant of a lease, a quorum read could return its ballot, and no other. *)
LeaseIsCurrent ==
    lease.step = "holding" => \E q \in Quorum : \A r \in q : accepted[r] = lease.ballot

THEOREM EachVariableHasItsType == Spec => []TypeOK
THEOREM AReadFromALeaseIsLinearizable == Spec => []LeaseIsCurrent
=============================================================================
