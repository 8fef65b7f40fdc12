---------------------------- MODULE IndexedLookup -----------------------------
(*****************************************************************************)
(* One path at an exclusive origin, which has an index (Cache).  The         *)
(* index describes the origin, and the register overlays both.  Shipments do *)
(* not update the index, so it may be wrong while the path has a register.   *)
(*                                                                           *)
(* Before a register is forgotten, a node publishes its value.  For a path   *)
(* without a register, the index is therefore right at any age, and can take *)
(* the place of an origin that is unreachable.  A reader must find that there *)
(* is no register BEFORE it reads the index.                                 *)
(*                                                                           *)
(* The index is atomic here, as Cache shows it to be.  Other writers are not *)
(* modelled: the TTL bounds for how long their objects stay unseen.          *)
(* impl/origin/exclusive/reading/known.py has the actions on the index.      *)
(*****************************************************************************)
EXTENDS Lookup

CONSTANT Publisher  \* the lists, lookups and evictions that write to the index

VARIABLES
    index,     \* the Value that the index has, or None
    exchange,  \* [publisher -> [step, value, isOvertaken, isOfRegister]]
    current    \* history: [node -> the values that `written` has had since it found no register]

indexVars == <<index, exchange, current>>

Idle == [step |-> "idle", value |-> None, isOvertaken |-> FALSE, isOfRegister |-> FALSE]

IndexedInit ==
    /\ Init
    /\ index = None
    /\ exchange = [p \in Publisher |-> Idle]
    /\ current = [n \in Node |-> {}]

(* Forgetting is conditional on the generation, so a write makes it fail. *)
IndexedWrite(value) ==
    /\ Write(value)
    /\ exchange' = [p \in Publisher |-> [exchange[p] EXCEPT !.isOfRegister = FALSE]]
    /\ current' = [n \in Node |-> IF current[n] = {} THEN {} ELSE current[n] \cup {value}]
    /\ UNCHANGED index

-----------------------------------------------------------------------------
Note(p) ==
    /\ exchange' = [exchange EXCEPT ![p] = [Idle EXCEPT !.step = "noted"]]
    /\ UNCHANGED <<vars, index, current>>

(* A list or a lookup asks the origin. *)
Observe(p) ==
    /\ exchange[p].step = "noted"
    /\ exchange' = [exchange EXCEPT ![p].step = "observed", ![p].value = origin]
    /\ UNCHANGED <<vars, index, current>>

(* A finalized register shows what the origin has, without a request. *)
Confirm(p) ==
    /\ exchange[p].step = "noted"
    /\ register = origin
    /\ exchange' = [exchange EXCEPT ![p].step = "observed", ![p].value = register, ![p].isOfRegister = TRUE]
    /\ UNCHANGED <<vars, index, current>>

Publish(p) ==
    /\ exchange[p].step = "observed"
    /\ index' = IF exchange[p].isOvertaken /\ index # exchange[p].value THEN None ELSE exchange[p].value
    /\ exchange' = [q \in Publisher |->
           IF q = p THEN [Idle EXCEPT !.isOfRegister = exchange[p].isOfRegister]
           ELSE [exchange[q] EXCEPT !.isOvertaken = exchange[q].step # "idle"]]
    /\ UNCHANGED <<vars, current>>

ForgetPublished(p) ==
    /\ exchange[p].step = "idle" /\ exchange[p].isOfRegister
    /\ Forget
    /\ UNCHANGED indexVars

(* While the default origin has no lookups, no node uses its index, and       *)
(* registers are forgotten unpublished.  The change of the settings therefore *)
(* ends the index's term.  Here both happen in one step.                      *)
ForgetWithoutIndex ==
    /\ \A p \in Publisher : exchange[p] = Idle
    /\ \A n \in Node : current[n] = {}
    /\ Forget /\ index' = None
    /\ UNCHANGED <<exchange, current>>

(* The entry is evicted, invalidated or too old. *)
DropEntry ==
    /\ index' = None
    /\ UNCHANGED <<vars, exchange, current>>

-----------------------------------------------------------------------------
(* The age of a response from the index counts from here. *)
FindNoRegister(n) ==
    /\ register = None
    /\ current' = [current EXCEPT ![n] = {written}]
    /\ response' = [response EXCEPT ![n] = [value |-> None, age |-> 0]]
    /\ UNCHANGED <<register, wasForgotten, origin, unchanged, written, wasWrong, index, exchange>>

(* A list shows the entry at once.  A lookup goes on with Answer, as after Ask. *)
ReadIndex(n) ==
    /\ current[n] # {} /\ index # None
    /\ wasWrong' = (wasWrong \/ index \notin current[n])
    /\ response' = [response EXCEPT ![n].value = index]
    /\ current' = [current EXCEPT ![n] = {}]
    /\ UNCHANGED <<register, wasForgotten, origin, unchanged, written, index, exchange>>

AskOrigin(n) ==
    /\ Ask(n)
    /\ current' = [current EXCEPT ![n] = {}]
    /\ UNCHANGED <<index, exchange>>

IndexedNext ==
    \/ (Tick \/ Ship \/ \E n \in Node : Import(n) \/ Answer(n)) /\ UNCHANGED indexVars
    \/ DropEntry \/ ForgetWithoutIndex
    \/ \E value \in Value : IndexedWrite(value)
    \/ \E p \in Publisher : Note(p) \/ Observe(p) \/ Confirm(p) \/ Publish(p) \/ ForgetPublished(p)
    \/ \E n \in Node : FindNoRegister(n) \/ ReadIndex(n) \/ AskOrigin(n)

IndexedSpec == IndexedInit /\ [][IndexedNext]_<<vars, indexVars>>

-----------------------------------------------------------------------------
IndexIsCurrent == AnswersAreCurrent /\ (register = None => index \in {None, written})

THEOREM TheIndexIsRightForAPathWithoutARegister == IndexedSpec => []IndexIsCurrent
=============================================================================
