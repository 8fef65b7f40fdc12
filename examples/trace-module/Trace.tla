-------------------------------- MODULE Trace --------------------------------
(* A trace module in the usual style for plain TLC.  It has gaps on purpose, for the audit to find. *)
EXTENDS Tickets, Json, IOUtils, Sequences, TLC

ASSUME TLCGet("config").worker = 1

File == IF "JSON" \in DOMAIN IOEnv THEN IOEnv.JSON ELSE "trace.ndjson"
Log == SelectSeq(ndJsonDeserialize(File), LAMBDA record : "event" \in DOMAIN record)

VARIABLE l
line == Log[l]
IsEvent(name) == l <= Len(Log) /\ line.event = name /\ l' = l + 1

TraceDraw == IsEvent("Draw") /\ Draw(line.client) /\ drawn' = line.number
TraceServe == IsEvent("Serve") /\ Serve(line.client)
TraceSkip == IsEvent("Skip") /\ drawn' = drawn + 1 /\ served' = served + 1 /\ UNCHANGED ticket

TraceSpec == Init /\ l = 1 /\ [][TraceDraw \/ TraceServe \/ TraceSkip]_<<vars, l>>
TraceMatched == [](l <= Len(Log) => [](TLCGet("queue") = 1 \/ l > Len(Log)))
=============================================================================
