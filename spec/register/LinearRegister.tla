--------------------------- MODULE LinearRegister ---------------------------
(***************************************************************************)
(* What a path is to its clients: one object, as if it were in one place.  *)
(* Each operation takes effect at one instant between its beginning and    *)
(* its answer.                                                             *)
(*                                                                         *)
(* There are no replicas, ballots or quorums here: clients cannot see      *)
(* them.  LinearMC checks that the register made of them behaves like this *)
(* one.                                                                    *)
(*                                                                         *)
(* An operation may never be answered: its outcome is unknown to its       *)
(* client.  If it is a write, it may have taken effect, or may do so at    *)
(* any time later.  So TakeEffect does not ask whose write it is, nor      *)
(* whether anybody waits for it.                                           *)
(***************************************************************************)
EXTENDS Integers, Sequences, TLC

CONSTANT Operation     \* the names of operations: writes and reads

VARIABLES
    writes,            \* the writes that have taken effect, in order
    begun,             \* operation -> how many had, when it began
    responded          \* operation -> the writes that its answer reflects

linearVars == <<writes, begun, responded>>

Init ==
    /\ writes = <<>>
    /\ begun = <<>>
    /\ responded = <<>>

-----------------------------------------------------------------------------
(* The object after the first n writes of a line is what the last one left. *)
IsThere(line, n) == n > 0 /\ line[n].operation = "put"

(* Whether the i-th write finds what its condition requires. *)
FindsWhatItRequires(line, i) ==
    LET required == line[i].condition IN
    CASE required = "none"    -> TRUE
      [] required = "absent"  -> ~IsThere(line, i - 1)
      [] required = "exists"  -> IsThere(line, i - 1)
      [] required = "etag_is" -> IsThere(line, i - 1) /\ line[i - 1].etag = line[i].wantedEtag

IsPrefix(one, other) == Len(one) <= Len(other) /\ \A i \in 1..Len(one) : one[i] = other[i]

-----------------------------------------------------------------------------
Begin(o) ==
    /\ o \notin DOMAIN begun
    /\ begun' = begun @@ (o :> Len(writes))
    /\ UNCHANGED <<writes, responded>>

(* One write, or several one after the other: an unanswered write *)
(* may take effect only together with one that was built on it.   *)
TakeEffect ==
    /\ writes # writes'
    /\ IsPrefix(writes, writes')
    /\ \A i \in (Len(writes) + 1)..Len(writes') : FindsWhatItRequires(writes', i)
    /\ UNCHANGED <<begun, responded>>

(* The answer is the object as it was at some instant since the operation began. *)
Respond(o) ==
    /\ o \in DOMAIN begun \ DOMAIN responded
    /\ \E n \in begun[o]..Len(writes) : responded' = responded @@ (o :> SubSeq(writes, 1, n))
    /\ UNCHANGED <<writes, begun>>

Next == TakeEffect \/ \E o \in Operation : Begin(o) \/ Respond(o)

Spec == Init /\ [][Next]_linearVars

-----------------------------------------------------------------------------
TypeOK ==
    /\ DOMAIN responded \subseteq DOMAIN begun
    /\ DOMAIN begun \subseteq Operation
    /\ \A o \in DOMAIN begun : begun[o] \in 0..Len(writes)

(* All answers are about one past: none reflects a write that others will never see. *)
ResponsesAgree == \A o \in DOMAIN responded : IsPrefix(responded[o], writes)

THEOREM AllClientsSeeOneObject == Spec => [](TypeOK /\ ResponsesAgree)
=============================================================================
