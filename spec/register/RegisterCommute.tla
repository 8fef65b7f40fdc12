-------------------------- MODULE RegisterCommute ---------------------------
(***************************************************************************)
(* Why one linear order of a trace's events is enough: events of different *)
(* nodes commute if neither causes the other.  Any two linear orders of a  *)
(* trace differ by such swaps of neighbours, so if one is accepted, all    *)
(* are.  Here TLC checks the swaps, in every state of a bounded model.     *)
(*                                                                         *)
(* There are two copies of the register.  Both take the same steps, until  *)
(* one of them takes a step `first`.  The other copy then takes a step     *)
(* `second`, which could have come after `first`, before it.  Then each    *)
(* copy takes the step that the other one took.  Both must be able to, and *)
(* must end in the same state.                                             *)
(*                                                                         *)
(* The lemma is about traces, so it relies on rules that hold for traces,  *)
(* but not for Healing, which allows more.  The rules on causes check the  *)
(* first one; nodes obey the others:                                       *)
(*                                                                         *)
(*  - a promise answers a prepare;                                         *)
(*  - the reports that a Collect counts are caused by its own node's       *)
(*    report of the tombstone, including any repeated ones;                *)
(*  - a coordinator acknowledges a proposal before it begins the next one; *)
(*  - after a restart, it starts over.                                     *)
(*                                                                         *)
(* If a node breaks these rules, its trace may be refused, although        *)
(* another order of its events would have been accepted.  Nothing is ever  *)
(* accepted wrongly, as what is accepted is a behaviour of Healing in an   *)
(* order that the trace allows.  Two states count as the same if they      *)
(* differ only in what will never be looked at again, by the same four     *)
(* rules: in some replies, and in the field `passed` of some reports.      *)
(*                                                                         *)
(* What nodes do with the origin is in separate variables, which each      *)
(* node changes only for itself, and in facts that only grow.  So it       *)
(* commutes with all of this (TieringTrace).  The two meet only at Collect *)
(* and Restart, and there on one node.                                     *)
(***************************************************************************)
EXTENDS Healing

CONSTANTS
    Replicas, Preferred, WriteQuorum, Coordinators,
    Rounds,        \* the rounds that coordinators may prepare, besides the claim
    Reads,         \* the names of quorum reads
    RestartMax,    \* how many processes crash and come back
    Heals,         \* whether replicas adopt what others have accepted
    Requested,     \* the change that clients ask for
    Collects       \* whether replicas forget what is deleted, and learn their slot's floor

ASSUME Replicas \subseteq Node /\ Preferred \in Replicas /\ Coordinators \subseteq Node
ASSUME WriteQuorum \in 1..Cardinality(Replicas) /\ RestartMax \in Nat
ASSUME Heals \in BOOLEAN /\ Collects \in BOOLEAN

VARIABLES
    promised2, accepted2, head2, used2, proposed2, reply2, reads2,   \* the second copy
    asked,         \* the ballots that were prepared
    lost,          \* [Node -> set of ballots]: what a coordinator forgot when it restarted
    restarts,
    first, second  \* the steps that are swapped; <<>> if none is yet

Other == INSTANCE Healing WITH
    promised <- promised2, accepted <- accepted2, head <- head2, used <- used2,
    proposed <- proposed2, reply <- reply2, reads <- reads2

copy == <<promised, accepted, head, used, proposed, reply, reads>>
copy2 == <<promised2, accepted2, head2, used2, proposed2, reply2, reads2>>
commuteVars == <<group, copy, copy2, asked, lost, restarts, first, second>>

Nothing == <<>>
Putting == Plain("put", 1, 1)
(* What leaves nothing behind: a head without versions may be forgotten. *)
Asking == Plain("read", NoWrite, NoEtag)

-----------------------------------------------------------------------------
(* Steps as values: <<what, node, parameters...>>. *)

OwnBallots(c) == { round * BallotBase + c : round \in Rounds }
Nexts(c) == {None} \cup OwnBallots(c)
Quorums(size) == { counted \in SUBSET Replicas : Cardinality(counted) >= size }

Steps ==
    { <<"Prepare", c, b>> : c \in Coordinators, b \in UNION { OwnBallots(c) : c \in Coordinators } }
    \cup { <<"Claim", c, next>> :
               c \in Coordinators, next \in UNION { Nexts(c) : c \in Coordinators } }
    \cup { <<"Propose", c, used[c], next, counted>> :
               c \in Coordinators, next \in UNION { Nexts(c) : c \in Coordinators },
               counted \in Quorums(ReadQuorum) }
    \cup { <<"Acknowledge", c, b, counted>> :
               c \in Coordinators, b \in DOMAIN proposed, counted \in Quorums(group.writeQuorum) }
    \cup { <<"Promise", r, b>> : r \in Replicas, b \in asked }
    \cup { <<"Accept", r, b>> : r \in Replicas, b \in DOMAIN proposed }
    \cup { <<"Adopt", r, b>> : r \in IF Heals THEN Replicas ELSE {}, b \in DOMAIN proposed }
    \cup { <<"Refuse", r, "prepare", b>> : r \in Replicas, b \in asked }
    \cup { <<"Refuse", r, "accept", b>> : r \in Replicas, b \in DOMAIN proposed }
    \cup { <<"Report", r, q>> : r \in Replicas, q \in Reads }
    \cup { <<"Read", c, q, counted, b>> :
               c \in Coordinators, q \in Reads,
               counted \in Quorums(Max(group.writeQuorum, ReadQuorum)),
               b \in {None} \cup DOMAIN proposed }
    \cup { <<"Collect", r, q, accepted[r]>> : r \in IF Collects THEN Replicas ELSE {}, q \in Reads }
    \cup { <<"Floor", r, b>> : r \in IF Collects THEN Replicas ELSE {}, b \in asked }
    \cup { <<"Restart", n>> : n \in IF restarts < RestartMax THEN Replicas ELSE {} }

Do(s) ==
    \/ s[1] = "Prepare" /\ Prepare(s[2], s[3])
    \/ s[1] = "Claim" /\ Claim(s[2], s[2], s[3], Requested)
    \/ s[1] = "Propose" /\ Propose(s[2], s[3], s[4], s[5], Requested)
    \/ s[1] = "Acknowledge" /\ Acknowledge(s[2], s[3], s[4])
    \/ s[1] = "Promise" /\ Promise(s[2], s[3])
    \/ s[1] = "Accept" /\ Accept(s[2], s[3])
    \/ s[1] = "Adopt" /\ Adopt(s[2], s[3])
    \/ s[1] = "Refuse" /\ Refuse(s[2], s[3], s[4])
    \/ s[1] = "Report" /\ Report(s[2], s[3])
    \/ s[1] = "Read" /\ Read(s[3], s[4], s[5])
    \/ s[1] = "Collect" /\ Collect(s[2], s[3], s[4], group.replicas)
    \/ s[1] = "Floor" /\ Floor(s[2], s[3], 1)
    \/ s[1] = "Restart" /\ Restart(s[2])

OtherDo(s) ==
    \/ s[1] = "Prepare" /\ Other!Prepare(s[2], s[3])
    \/ s[1] = "Claim" /\ Other!Claim(s[2], s[2], s[3], Requested)
    \/ s[1] = "Propose" /\ Other!Propose(s[2], s[3], s[4], s[5], Requested)
    \/ s[1] = "Acknowledge" /\ Other!Acknowledge(s[2], s[3], s[4])
    \/ s[1] = "Promise" /\ Other!Promise(s[2], s[3])
    \/ s[1] = "Accept" /\ Other!Accept(s[2], s[3])
    \/ s[1] = "Adopt" /\ Other!Adopt(s[2], s[3])
    \/ s[1] = "Refuse" /\ Other!Refuse(s[2], s[3], s[4])
    \/ s[1] = "Report" /\ Other!Report(s[2], s[3])
    \/ s[1] = "Read" /\ Other!Read(s[3], s[4], s[5])
    \/ s[1] = "Collect" /\ Other!Collect(s[2], s[3], s[4], group.replicas)
    \/ s[1] = "Floor" /\ Other!Floor(s[2], s[3], 1)
    \/ s[1] = "Restart" /\ Other!Restart(s[2])

Proposes(s, b) == (s[1] = "Propose" /\ s[3] = b) \/ (s[1] = "Claim" /\ s[2] = b)

(* Which edges a trace has between events of different nodes: the [event.*.causes] of the *)
(* manifest.                                                                              *)
Causes(a, b) ==
    \/ a[1] = "Prepare" /\ b[1] = "Promise" /\ a[3] = b[3]
    \/ a[1] = "Prepare" /\ b[1] = "Refuse" /\ b[3] = "prepare" /\ a[3] = b[4]
    \/ b[1] \in {"Accept", "Adopt"} /\ Proposes(a, b[3])
    \/ b[1] = "Refuse" /\ b[3] = "accept" /\ Proposes(a, b[4])
    \/ a[1] \in {"Promise", "Accept"} /\ b[1] = "Propose" /\ a[2] \in b[5]
           /\ b[3] = IF a[1] = "Promise" THEN a[3] ELSE proposed[a[3]].next
    \/ a[1] = "Accept" /\ b[1] = "Acknowledge" /\ a[2] \in b[4] /\ a[3] = b[3]
    \/ a[1] = "Report" /\ b[1] = "Read" /\ a[2] \in b[4] /\ a[3] = b[3]
    \/ a[1] = "Report" /\ b[1] = "Collect" /\ a[3] = b[3]

(* Whether a coordinator has begun nothing since it *)
(* proposed at b, in a copy with these variables.   *)
StillAt(c, b, usedIn, proposedIn) ==
    usedIn[c] = Max(b, proposedIn[b].next) /\ proposedIn[b].next \notin DOMAIN proposedIn

(* The other rules that nodes obey. *)
Allowed(s) ==
    /\ s[1] = "Propose" => s[3] \notin lost[s[2]]
    /\ s[1] = "Acknowledge" => s[3] \notin lost[s[2]] /\ StillAt(s[2], s[3], used, proposed)

(* So a reply is looked at again only if it concerns what its coordinator is currently doing. *)
IfUseful(c, response, usedIn, proposedIn) ==
    LET toPropose == response.promised = usedIn[c] /\ usedIn[c] \notin DOMAIN proposedIn \cup lost[c]
        toAcknowledge ==
            /\ response.accepted \in DOMAIN proposedIn
            /\ Owner(response.accepted) = c
            /\ response.accepted \notin lost[c]
            /\ StillAt(c, response.accepted, usedIn, proposedIn)
    IN  IF toPropose \/ toAcknowledge THEN response ELSE NoReply

(* Only Collect looks at `passed`, and it counts only reports that the tombstone's proposal has  *)
(* caused.  So a read never serves to collect a ballot that is proposed concurrently with one of *)
(* its reports, or later.  For every other tombstone, the same reports must clear it.            *)
AreConcurrent(q, b) ==
    \E one, other \in {first, second} : one[1] = "Report" /\ one[3] = q /\ Proposes(other, b)

Sent(reports) == { [report EXCEPT !.passed = None] : report \in reports }

SameReports(r, q) ==
    /\ Sent(ReportsBy(r, q)) = Sent(Other!ReportsBy(r, q))
    /\ ReportsBy(r, q) # {} => \A b \in DOMAIN proposed :
           (proposed[b].head.versions = <<>> /\ ~AreConcurrent(q, b))
               => Sent(Clearances(r, q, b)) = Sent(Other!Clearances(r, q, b))

Same ==
    /\ <<promised, accepted, head, used, proposed>> = <<promised2, accepted2, head2, used2, proposed2>>
    /\ reads # reads2 => \A r \in Node, q \in Reads : SameReports(r, q)
    /\ \A c, r \in Node :
           IfUseful(c, reply[c][r], used, proposed) = IfUseful(c, reply2[c][r], used2, proposed2)

-----------------------------------------------------------------------------
CommuteInit ==
    /\ InitWith(Replicas, Preferred, WriteQuorum)
    /\ Other!InitWith(Replicas, Preferred, WriteQuorum)
    /\ asked = {}
    /\ lost = [n \in Node |-> {}]
    /\ restarts = 0
    /\ first = Nothing
    /\ second = Nothing

Track(s) ==
    /\ asked' = IF s[1] = "Prepare" THEN asked \cup {s[3]} ELSE asked
    /\ lost' = IF s[1] = "Restart"
               THEN [lost EXCEPT ![s[2]] =
                        { b \in {used[s[2]]} \cup DOMAIN proposed : Owner(b) = s[2] }]
               ELSE lost
    /\ restarts' = IF s[1] = "Restart" THEN restarts + 1 ELSE restarts

Walk ==
    /\ first = Nothing
    /\ \E s \in Steps : Allowed(s) /\ Do(s) /\ Track(s)
    /\ promised2' = promised' /\ accepted2' = accepted' /\ head2' = head' /\ used2' = used'
    /\ proposed2' = proposed' /\ reply2' = reply' /\ reads2' = reads'
    /\ UNCHANGED <<first, second>>

TakeFirst ==
    /\ first = Nothing
    /\ \E s \in Steps : Allowed(s) /\ Do(s) /\ Track(s) /\ first' = s
    /\ UNCHANGED <<copy2, second>>

(* Whichever step is taken first, the other one gives *)
(* the same pair, so only one of the two is tried.    *)
TakeSecond ==
    /\ first # Nothing /\ second = Nothing
    /\ \E s \in Steps :
           /\ first[2] < s[2]
           /\ ~Causes(first, s)
           /\ Allowed(s)
           /\ OtherDo(s)
           /\ Track(s)
           /\ second' = s
    /\ UNCHANGED <<copy, first>>

CommuteNext == Walk \/ TakeFirst \/ TakeSecond

CommuteSpec == CommuteInit /\ [][CommuteNext]_commuteVars

(* A view.  `passed` distinguishes states only by the promises with which a ballot is cleared. *)
WithClearances ==
    LET ballots == {Preferred} \cup UNION { OwnBallots(c) : c \in Coordinators }
        Reduced(readsIn, Clearing(_, _, _)) ==
            [q \in DOMAIN readsIn |-> [r \in DOMAIN readsIn[q] |->
                <<Sent(readsIn[q][r]), [b \in ballots |-> { each.promised : each \in Clearing(r, q, b) }]>>]]
    IN  <<promised, accepted, head, used, proposed, reply, Reduced(reads, Clearances),
          promised2, accepted2, head2, used2, proposed2, reply2, Reduced(reads2, Other!Clearances),
          asked, lost, restarts, first, second>>

-----------------------------------------------------------------------------
(* A step that did not cause another one did not enable it either. *)
EnabledWithout ==
    (first # Nothing /\ second = Nothing) =>
        \A s \in Steps :
            (s[2] # first[2] /\ ~Causes(first, s) /\ Allowed(s) /\ ENABLED Do(s))
                => ENABLED OtherDo(s)

(* If either order is possible, then both are, and lead to the same state. *)
Commute ==
    (second # Nothing /\ (ENABLED Do(second) \/ ENABLED OtherDo(first)))
        => ENABLED (Do(second) /\ OtherDo(first) /\ UNCHANGED <<lost, first, second>> /\ Same')

THEOREM OneOrderOfATraceIsAsGoodAsAnyOther == CommuteSpec => [](EnabledWithout /\ Commute)
=============================================================================
