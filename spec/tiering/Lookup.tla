------------------------------- MODULE Lookup -------------------------------
(***************************************************************************)
(* One path of an exclusive bucket.  Its register is an overlay over the   *)
(* origin: without one, the path has what the origin has.  A node asks the *)
(* origin, and later imports the response into the register, or answers a  *)
(* client from it: that a key is missing, or with an entry of a list.      *)
(*                                                                         *)
(* Registers are forgotten again: tombstones, and those of clean objects.  *)
(* So a path may be without one both when the origin is asked and when the *)
(* response is used, and have been written in between.  Two bounds exclude *)
(* that.  A register outlasts the last change at the origin by Lifetime,   *)
(* and a response is used for less than Lifetime from its request.         *)
(*                                                                         *)
(* The register is atomic here (LinearRegister).  Tiering shows that the   *)
(* origin keeps what is finalized, which takes the same wait.  Each age is *)
(* measured on one node, so only the rates of clocks matter.               *)
(* impl/origin/exclusive/reading/lookup.py and overlay.py have the actions *)
(* of a node.  lookup.toml replays their events.                           *)
(***************************************************************************)
EXTENDS Integers

CONSTANTS Node, Object, Lifetime

Missing == 0
None == -1
Value == Object \cup {Missing}

ASSUME Object \subseteq Nat \ {Missing} /\ Lifetime \in Nat \ {0}

VARIABLES
    register,      \* a Value, where Missing is a tombstone; or None
    wasForgotten,  \* an earlier register may have been forgotten: its slot has a floor (Healing)
    origin,        \* the Value at the origin
    unchanged,     \* for how long the origin has had it, up to Lifetime
    response,      \* [node -> [value, age]]  its last response, and the time since the request
    written,       \* history: the Value that clients must see
    wasWrong       \* history: a client was answered with another

vars == <<register, wasForgotten, origin, unchanged, response, written, wasWrong>>

Init ==
    /\ register = None
    /\ wasForgotten \in BOOLEAN
    /\ origin \in Value
    /\ unchanged = Lifetime
    /\ response = [n \in Node |-> [value |-> None, age |-> Lifetime]]
    /\ written = origin
    /\ wasWrong = FALSE

Older(age) == IF age < Lifetime THEN age + 1 ELSE age

Tick ==
    /\ unchanged' = Older(unchanged)
    /\ response' = [n \in Node |-> [response[n] EXCEPT !.age = Older(@)]]
    /\ UNCHANGED <<wasForgotten, register, origin, written, wasWrong>>

-----------------------------------------------------------------------------
(* A put or a delete.  One that depends on what it finds is preceded by Import or Answer. *)
(* Any other needs no lookup: its shipment finds the object, and may Admit it (Tiering).  *)
Write(value) ==
    /\ register' = value
    /\ written' = value
    /\ UNCHANGED <<wasForgotten, origin, unchanged, response, wasWrong>>

Ship ==
    /\ register \notin {None, origin}
    /\ origin' = register
    /\ unchanged' = 0
    /\ UNCHANGED <<wasForgotten, register, response, written, wasWrong>>

(* Collect a tombstone, or drop the register of a clean object. *)
Forget ==
    /\ register = origin
    /\ unchanged >= Lifetime
    /\ register' = None
    /\ wasForgotten' = TRUE
    /\ UNCHANGED <<origin, unchanged, response, written, wasWrong>>

-----------------------------------------------------------------------------
(* At any time: a list asks before it knows which paths have registers. *)
Ask(n) ==
    /\ response' = [response EXCEPT ![n] = [value |-> origin, age |-> 0]]
    /\ UNCHANGED <<wasForgotten, register, origin, unchanged, written, wasWrong>>

(* The node finds no register, and then that its response has not expired.     *)
(* If nothing was ever forgotten, the path was never written: any age will do. *)
Counts(n) ==
    /\ register \in {None}
    /\ response[n].value # None
    /\ wasForgotten => response[n].age < Lifetime

Import(n) ==
    /\ Counts(n)
    /\ response[n].value \in Object
    /\ register' = response[n].value
    /\ UNCHANGED <<wasForgotten, origin, unchanged, response, written, wasWrong>>

Answer(n) ==
    /\ Counts(n)
    /\ wasWrong' = (wasWrong \/ response[n].value # written)
    /\ UNCHANGED <<wasForgotten, register, origin, unchanged, response, written>>

Next ==
    \/ Tick \/ Ship \/ Forget
    \/ \E value \in Value : Write(value)
    \/ \E n \in Node : Ask(n) \/ Import(n) \/ Answer(n)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
NothingComesBack == written = IF register = None THEN origin ELSE register

AnswersAreCurrent == ~wasWrong

THEOREM ALookupBringsBackNothingDeletedOrReplaced == Spec => []NothingComesBack

THEOREM ListsAndMissingKeysAreCurrent == Spec => []AnswersAreCurrent
=============================================================================
