----------------------------- MODULE S3LogTrace -----------------------------
(***************************************************************************)
(* Replays the logs of buckets against S3 and S3Faults, and prints how far *)
(* each log gets.  Unlike the histories of S3Trace, a log says when each   *)
(* request was executed.  TLC searches only for the instant of a conflict. *)
(*                                                                         *)
(* checker/systems/bucket/replay.py writes S3Logs for a real run.          *)
(***************************************************************************)
EXTENDS S3Faults, S3Logs

VARIABLES number, position

IdIn(reply) ==
    IF "upload" \in DOMAIN reply THEN reply.upload
    ELSE IF "version" \in DOMAIN reply THEN reply.version
    ELSE NoId

(* The store is trusted with a request that S3 does not specify.  The verdict counts these. *)
Trust(c, reply) ==
    /\ IsPending(c)
    /\ calls' = [calls EXCEPT ![c] = Decided(@, reply)]
    /\ UNCHANGED store

(* A lost call that will do nothing more is dropped, so that it cannot excuse a later 409. *)
Forget(c) == calls' = Without(calls, c) /\ UNCHANGED store

Take(step) ==
    LET action == step[1]
        c == step[2]
    IN  CASE action = "Invoke"        -> Invoke(c, step[3])
          [] action = "Execute"       -> Execute(c, IdIn(step[3]), step[3])
          [] action = "Return"        -> IsAwaited(c) /\ ~IsPending(c) /\ Return(c, step[3])
          [] action = "LandLate"      -> LandLate(c, IdIn(step[3]), step[3])
          [] action = "ShortPage"     -> ShortPage(c, step[3])
          [] action = "ServerError"   -> ServerError(c)
          [] action = "SlowDown"      -> SlowDown(c)
          [] action = "Disconnect"    -> Disconnect(c)
          [] action = "ErrorIn200"    -> ErrorIn200(c)
          [] action = "TruncatedBody" -> TruncatedBody(c)
          [] action = "PartialDelete" -> PartialDelete(c)
          [] action = "Deny"          -> Deny(c)
          [] action = "Discard"       -> Discard(c)
          [] action = "ExpireUpload"  -> ExpireUpload(c, step[3])
          [] action = "Trust"         -> Trust(c, step[3])
          [] action = "Forget"        -> Forget(c)
          [] OTHER                    -> FALSE

TraceInit ==
    /\ number \in DOMAIN Logs
    /\ position = 1
    /\ LET objects == Logs[number].objects
           Versions(body) == IF body = NoBody THEN <<>> ELSE <<[id |-> NoId, body |-> body]>>
       IN  store = [Empty(Logs[number].state) EXCEPT !.versions = [k \in DOMAIN objects |-> Versions(objects[k])]]
    /\ calls = <<>>

TraceNext ==
    LET steps == Logs[number].steps IN
    /\ UNCHANGED number
    /\ (PrintsEachStep \/ position > Len(steps)) => PrintT(<<"taken", number, position - 1>>)
    /\ position <= Len(steps)
    /\ \/ Take(Steps[steps[position]]) /\ position' = position + 1
       \/ \E c \in DOMAIN calls :
              "gets409" \in DOMAIN calls[c].request /\ Conflict(c) /\ UNCHANGED position
=============================================================================
