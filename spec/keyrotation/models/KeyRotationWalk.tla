--------------------------- MODULE KeyRotationWalk --------------------------
(***************************************************************************)
(* Random behaviours of KeyRotation: see Walk.                             *)
(***************************************************************************)
EXTENDS LateRotation, Walk, FiniteSets

VARIABLES
    first,   \* the first key of the worker's node when it last read a path
    awaited  \* the keys for whose grace period the next worker waits

Former == In("retiring") \cup In("retired")
Unused == IF In("unused") = {} THEN {} ELSE {CHOOSE k \in In("unused") : TRUE}

(* A node with an old configuration can neither seal nor begin a rotation. *)
Refuse(k) == k \in Former /\ UNCHANGED vars

(* The code takes the paths in order, and reads one again only after a conflict. *)
IsDue(p) == IsFirst(p, worker.left) /\ (worker.read[p] = Nothing \/ worker.read[p] # stored[p])

Others ==
    \/ \E k \in Key :
        \/ k \in Unused /\ Cardinality(In("active")) < 2 /\ Do(<<"Record", k>>, Record(k))
        \/ Do(<<"Seal", k, writes'>>, Seal(k))
        \/ Every(5) /\ Do(<<"Refuse", k>>, Refuse(k))
        \* A node begins only if it has all keys in use, and retires all but its first.
        \/ \E more \in SUBSET Unused : LET older == (In("active") \ {k}) \cup more IN
            /\ older # {} /\ (Every(7) \/ worker.read # Idle.read)
            /\ Do(<<"Begin", k, older \cup Former>>, Begin(k, older))
    \/ \E p \in Path, w \in inFlight : Do(<<"End", w.body, p, stored' # stored>>, End(w, p))
    \/ \E p \in Path : Weight(2) /\ Do(<<"Reseal", p>>, Reseal(p, first))
    \/ \E p \in Path : Weight(2) /\ Do(<<"ResealLate", p>>, ResealLate(p, first))
    \/ worker # Idle /\ awaited = {} /\ Weight(2) /\ Do(<<"Finish">>, Finish)

Starts ==
    \/ /\ awaited = {} /\ In("retiring") # {} /\ (worker = Idle \/ Every(13))
       /\ Do(<<"AwaitGrace">>, UNCHANGED vars) /\ awaited' = In("retiring")
    \/ awaited = In("retiring") /\ Do(<<"Start">>, Start) /\ awaited' = {}
    \/ Do(<<"StartLate">>, StartLate(awaited)) /\ awaited' = {}

WalkInit == Init /\ first = "none" /\ awaited = {} /\ step = <<"Init", Key, Path>>

WalkNext ==
    /\ Say([canary |-> canary, stored |-> stored,
            worker |-> IF worker = Idle THEN "idle"
                       ELSE IF worker.left = {} THEN "finishing"
                       ELSE IF worker.read = Idle.read THEN "reading" ELSE "resealing"])
    /\ \/ Others /\ UNCHANGED <<first, awaited>>
       \/ Weight(3) /\ Starts /\ UNCHANGED first
       \/ \E p \in Path, k \in In("active") :
           IsDue(p) /\ Weight(3) /\ Do(<<"Read", p, k>>, Read(p)) /\ first' = k /\ UNCHANGED awaited
=============================================================================
