----------------------------- MODULE RelayTrace -----------------------------
(* A counter that processes hand on: an event that is lost, repeated or      *)
(* ordered wrongly breaks the count.                                         *)
EXTENDS Integers, Sequences, TLC, TraceData

VARIABLES count, trace, cursor

Event == Traces[trace][cursor]

ReplayOpen(e) ==
    /\ count = 0
    /\ UNCHANGED count

ReplayTick(e) ==
    /\ Tick_count(e) = count + 1
    /\ count' = count + 1

TraceInit == trace \in 1..Len(Traces) /\ cursor = 1 /\ count = 0

TraceNext ==
    /\ cursor <= Len(Traces[trace])
    /\ \/ Kind(Event) = K_Open /\ ReplayOpen(Event)
       \/ Kind(Event) = K_Tick /\ ReplayTick(Event)
    /\ cursor' = cursor + 1
    /\ UNCHANGED trace
=============================================================================
