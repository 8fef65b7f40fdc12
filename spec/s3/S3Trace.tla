------------------------------ MODULE S3Trace ------------------------------
(***************************************************************************)
(* Replays recorded histories against S3.  A history has only what clients *)
(* saw: when each call was sent, and when it returned with which reply.    *)
(* TLC looks for the instants at which the writes took effect, and prints  *)
(* the number of each history for which it finds them.                     *)
(*                                                                         *)
(* The search is small for two reasons.  A write takes effect only when    *)
(* the next reply cannot be given otherwise; waiting loses nothing, since  *)
(* calls remember the states that they have seen.  And conditional writes  *)
(* form a chain: each names the ETag that it replaces, so only one of them *)
(* is enabled at a time.                                                   *)
(*                                                                         *)
(* checker/systems/s3/replay.py writes S3Histories for a real run.         *)
(***************************************************************************)
EXTENDS S3, S3Histories

VARIABLES number, position

Recorded(c) == Histories[number].calls[c][2]

IssuedTo(c) ==
    IF "upload" \in DOMAIN Recorded(c) THEN Recorded(c).upload
    ELSE IF "version" \in DOMAIN Recorded(c) THEN Recorded(c).version
    ELSE NoId

TakeRecordedEffect(c) ==
    /\ Recorded(c).status < 300
    /\ TakeEffect(c, IssuedTo(c))
    /\ Recorded(c) \in {NoReply, calls'[c].reply}
    /\ UNCHANGED position

(* These take effect as soon as they are sent, which saves trying all their orders.  It *)
(* assumes that none overlaps a list of uploads, or another write of the same part.     *)
IsEager(c) ==
    /\ IsPending(c)
    /\ calls[c].request.op \in {"CreateMultipartUpload", "UploadPart"}
    /\ Recorded(c).status = 200

TraceInit ==
    /\ number \in DOMAIN Histories
    /\ position = 1
    /\ store = Empty(Histories[number].state)
    /\ calls = <<>>

TraceNext ==
    LET events == Histories[number].events
        c == events[position]
    IN
    /\ UNCHANGED number
    /\ IF position > Len(events)
       THEN PrintT(<<"accepted", number>>) /\ UNCHANGED <<vars, position>>
       ELSE IF position > 1 /\ IsEager(events[position - 1])
       THEN TakeRecordedEffect(events[position - 1])
       ELSE IF c > 0
       THEN Invoke(c, Histories[number].calls[c][1]) /\ position' = position + 1
       ELSE IF Recorded(-c) \in Replies(-c)
       THEN Return(-c, Recorded(-c)) /\ position' = position + 1
       ELSE \E d \in DOMAIN calls : TakeRecordedEffect(d)

(* What a call's future depends on, of all that it has seen.  Orders that agree in it are merged. *)
Memory(c) ==
    LET r == calls[c].request IN
    IF "source" \in DOMAIN r THEN { s.versions[r.source] : s \in calls[c].seen }
    ELSE IF r.op \in ObjectWrites /\ Recorded(c).status < 300 THEN {}
    ELSE IF r.key \in Key THEN { s.versions[r.key] : s \in calls[c].seen }
    ELSE calls[c].seen

TraceView == <<number, position, store, [c \in DOMAIN calls |-> <<IsPending(c), Memory(c)>>]>>
=============================================================================
