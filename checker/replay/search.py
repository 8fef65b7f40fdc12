"""The search for a behaviour that fits a trace, if the trace leaves the order, some steps or some choices open.

TLC searches depth first, and what it generates last is tried first. It takes the next event by the clock. Only if that
fails does it guess unlogged steps, as few as possible, and only then does it take other events first: one if that is
enough, and otherwise more. These alternatives wait on TLC's stack as one *deferred* state, so a trace that needs none
of them costs little.

A state that breaks an invariant is a dead end and not a refusal, because a later event may rule that state out.
"""

from collections.abc import Sequence
from typing import Final

from checker.replay.obligations import Promise
from checker.tla.marks import Mark

VARIABLES: Final = ("traceAt", "traceLeft", "traceAhead")
"""The variables of the search, besides `cursor`, which is the first event that has not been taken.

- `traceAt` is 0 between events, and otherwise the event that has been begun. In a deferred state it is -1 if guesses
  before the cursor's event are next, -2 if one other event is, and -3 if any number of them are.
- `traceLeft` is the number of steps that may still be guessed before that event. Between events, it is 1 if
  nothing but the cursor's event is to be tried.
- `traceAhead` has the events after the cursor that have been taken.
"""
PRUNING: Final = "CONSTRAINT TraceKept\n"
CONFIG: Final = f"INIT TraceSearchInit\nNEXT TraceSearch\n{PRUNING}"
WITHOUT_PROMISES: Final = "".join(f"CONSTANT Trace{each}Kept = TRUE\n" for each in ("Init", "State", "Step"))
AT_FURTHEST: Final = r"""
  LET traceIsThere == cursor = TraceRequired[trace] /\ traceAt \in {0, cursor} IN
  IF TLCGet(9995) = 0 /\ ~traceIsThere THEN FALSE
  ELSE IF TLCGet(9995) > 1000 THEN TraceEnd /\ FALSE
  ELSE TLCSet(9995, TLCGet(9995) + 1) /\ traceIsThere
"""
"""A formula for a CONSTRAINT that is true in the states before a trace's last required event.

The search of that trace ends a thousand states after the first of these.
"""
FURTHEST, PRUNED = Mark("furthest"), Mark("pruned")

# TLC's registers: 9999 is the trace that has just been accepted, 9998 its furthest cursor, 9997 the last one printed,
# 9996 the last trace in which a promise was broken, and 9995 counts for AT_FURTHEST.
# Below a trace's initial states lies one with the cursor 0, which is
# reached when the search of that trace has ended.
#
# With open choices, a step that changes nothing is generated first, so that it is explored last. Otherwise the search
# might take each "received a message" for a duplicate, and find out only at the end of the trace that the others never
# arrived. The states are compared as text, because TLC cannot compare a variable whose type changes.
_SEARCH: Final = rf"""
TraceReset(traceR) == \A traceJ \in traceR : TLCSet(traceJ, 0)
ASSUME TraceReset(9995..9999)
TracePrune == IF TLCGet(9996) = trace THEN FALSE ELSE TLCSet(9996, trace) /\ ~{PRUNED.print("trace")}
TraceKept == traceAt < 0 \/ TraceStateKept \/ TracePrune
TraceReport ==
    IF TLCGet(9998) = TLCGet(9997) THEN TRUE
    ELSE TLCSet(9997, TLCGet(9998)) /\ {FURTHEST.print("trace", "TLCGet(9998)")}
TraceEnd == TLCSet(9999, trace)

TraceWindow(traceK) == TraceWindows[IF Len(TraceWindowOf[trace]) = 0 THEN 1 ELSE TraceWindowOf[trace][traceK]]
TraceIsOpen(traceK) ==
    /\ traceK \notin traceAhead
    /\ \E traceW \in {{TraceWindow(traceK)}} :
        /\ traceK - traceW[1] <= cursor
        /\ \A traceD \in traceW[2] : traceK - traceD < cursor \/ traceK - traceD \in traceAhead
\* These are negated, so that the earliest is generated last.
TraceOthers ==
    LET traceW == TraceWindow(cursor) IN
    {{traceK \in UNION {{-traceR[2]..-traceR[1] : traceR \in traceW[4] \cup {{<<cursor + 1, cursor + traceW[3]>>}}}} :
        TraceIsOpen(-traceK)}}
TraceHasOthers == \E traceW \in {{TraceWindow(cursor)}} : traceW[3] > 0 \/ traceW[4] # {{}}
RECURSIVE TraceUntaken(_)
TraceUntaken(traceK) == IF traceK \in traceAhead THEN TraceUntaken(traceK + 1) ELSE traceK
TraceCursor(traceK) == IF traceK > TraceRequired[trace] THEN Len(Traces[trace]) + 1 ELSE traceK

TraceSearchInit ==
    /\ trace \in 1..Len(Traces)
    /\ traceAt \in -1..0
    /\ cursor = IF traceAt < 0 THEN 0 ELSE TraceCursor(TraceInitial[trace] + 1)
    /\ traceStep = <<0, 0>> /\ traceLeft = 0 /\ traceAhead = {{}}
    /\ TraceFirst
    /\ (traceAt < 0 \/ TraceInitKept \/ TracePrune) = TRUE

\* An audit replaces this.
TraceBegin(traceK) == TRUE
TraceTake(traceK) ==
    /\ TraceBegin(traceK)
    /\ \E e \in {{TraceEvent(traceK)}} :
        /\ \/ e.event \in TraceChoices /\ TraceReplay(e) /\ ToString(TraceVariables') = ToString(TraceVariables)
           \/ TraceReplay(e)
        /\ TraceIsStepOfNext(e) = TRUE
    /\ (traceK > TraceEnding[trace] /\ traceAt <= 0 /\ traceStep' = <<0, 0>> => TraceVariables' # TraceVariables) = TRUE
    /\ (TraceStepKept \/ TracePrune) = TRUE
    /\ traceLeft' = IF traceAt = -2 /\ traceStep' = <<0, 0>> THEN 1 ELSE 0
    /\ IF traceStep' # <<0, 0>> THEN traceAt' = traceK /\ UNCHANGED <<cursor, traceAhead>>
       ELSE IF traceK > cursor THEN traceAt' = 0 /\ traceAhead' = traceAhead \cup {{traceK}} /\ UNCHANGED cursor
       ELSE \E traceC \in {{TraceUntaken(traceK + 1)}} :
            traceAt' = 0 /\ traceAhead' = {{traceJ \in traceAhead : traceJ > traceC}} /\ cursor' = TraceCursor(traceC)

TraceMayGuess(traceK) ==
    /\ UNCHANGED traceStep
    /\ \E e \in {{TraceEvent(traceK)}} : TraceUnlogged(e)
TraceGuess(traceK) ==
    /\ TraceMayGuess(traceK)
    /\ TraceVariables' # TraceVariables
    /\ TraceIsGuessOfNext = TRUE
    /\ (TraceStepKept \/ TracePrune) = TRUE
    /\ traceAt' = traceK /\ traceLeft' = traceLeft - 1 /\ UNCHANGED <<cursor, traceAhead>>

TraceDefer(traceWhat, traceGuesses) ==
    /\ traceAt' = traceWhat /\ traceLeft' = IF traceGuesses < TraceBound THEN traceGuesses ELSE TraceBound
    /\ UNCHANGED <<TraceVariables, traceStep, cursor, traceAhead>>
TraceMore == IF traceLeft = 0 THEN 1 ELSE IF traceLeft < 8 THEN 2 * traceLeft ELSE TraceBound

TraceSearch ==
    /\ IF cursor = 0 THEN TraceReport /\ TraceReset(9995..9999) /\ FALSE
       ELSE IF cursor > Len(Traces[trace]) THEN TraceEnd /\ FALSE
       ELSE IF TLCGet(9999) = trace THEN FALSE
       ELSE IF traceAt = 0 THEN
            /\ IF cursor > TLCGet(9998) THEN TLCSet(9998, cursor) ELSE TRUE
            /\ \/ traceLeft = 0 /\ IF TraceBound > 0 THEN TraceDefer(-1, 1) ELSE TraceHasOthers /\ TraceDefer(-2, 0)
               \/ TraceTake(cursor)
       ELSE IF traceAt > 0 THEN (traceLeft > 0 /\ TraceGuess(traceAt)) \/ TraceTake(traceAt)
       ELSE IF traceAt = -1 THEN
            /\ TraceReport
            /\ \/ IF traceLeft < TraceBound /\ ENABLED TraceMayGuess(cursor) THEN TraceDefer(-1, TraceMore)
                  ELSE TraceHasOthers /\ TraceDefer(-2, 0)
               \/ TraceGuess(cursor)
       ELSE /\ TraceReport
            /\ \E traceS \in {{TraceOthers}} :
                \/ traceAt = -2 /\ traceS # {{}} /\ TraceDefer(-3, 0)
                \/ /\ traceAt = -3 /\ traceLeft < TraceBound
                   /\ (\E traceK \in traceS : ENABLED TraceMayGuess(-traceK)) = TRUE
                   /\ TraceDefer(-3, TraceMore)
                \/ \E traceK \in traceS : IF traceLeft = 0 THEN TraceTake(-traceK) ELSE TraceGuess(-traceK)
    /\ UNCHANGED trace

\* The event to which a step of the search belongs.
TraceStepEvent ==
    IF traceAt' > 0 THEN traceAt'
    ELSE IF cursor' # cursor THEN cursor ELSE CHOOSE traceK \in traceAhead' : traceK \notin traceAhead
TraceIsLogged ==
    \/ traceAt' = 0
    \/ traceAt' > 0 /\ traceStep'[1] > 0 /\ <<TraceEvent(traceAt').event, traceStep'[1]>> \notin TraceRepeats
"""


def definitions(promises: Sequence[Promise]) -> str:
    """Return the TLA+ of the search, for a generated trace module."""
    text = "".join(f"{promise_name(number)} ==\n    {each.formula}\n" for number, each in enumerate(promises))
    for name, kind in {"Init": "initial", "State": "invariant", "Step": "action"}.items():
        own = [promise_name(number) for number, each in enumerate(promises) if each.kind == kind]
        text += f"Trace{name}Kept == " + " /\\ ".join(own or ["TRUE"]) + "\n"
    return text + _SEARCH


def furthest(printed: Sequence[str]) -> dict[int, int]:
    """Return the position, from 0, of the first event that no order has passed, by the number of the trace."""
    return {number: int(cursor) - 1 for number, cursor in FURTHEST.found_in(printed)}


def promise_name(number: int) -> str:
    """Return the name of the definition that has the formula of a promise."""
    return f"TracePromise{number}"
