----------------------------- MODULE S3FaultsMC -----------------------------
(***************************************************************************)
(* Checks that the actions of S3Faults, which S3LogTrace replays, give     *)
(* clients nothing that S3 forbids.  Any fault may meet any call.          *)
(***************************************************************************)
EXTENDS S3MC, S3Faults

Faulted == << <<IfNoneMatch(Put(1, A)), List(Key, 0, 1)>>, <<Copy(1, 2), Delete(1)>> >>

(* A log may claim any reply, so the model also offers wrong ones, from an empty store. *)
Offered(c) ==
    { o.reply : o \in UNION { Outcomes(s, {s}, calls[c].request, NextId) : s \in {store, Empty(Versioning)} } }

Fault(c) ==
    \/ ServerError(c) \/ SlowDown(c) \/ Disconnect(c) \/ ErrorIn200(c) \/ TruncatedBody(c) \/ PartialDelete(c)
    \/ Deny(c) \/ Discard(c)
    \/ \E reply \in Offered(c) :
        \/ Execute(c, NextId, reply) \/ LandLate(c, NextId, reply) \/ ExpireUpload(c, reply)
        \/ calls[c].request.op = "ListObjects" /\ ShortPage(c, reply)

FaultyNext == ObservedNext \/ \E c \in DOMAIN calls : Fault(c) /\ UNCHANGED history
Faulty == Init /\ store.state = Versioning /\ history = <<>> /\ [][FaultyNext]_<<vars, history>>

(* S3 chooses a read's reply when the call returns, and keeps each choice open until then.  *)
(* So choosing one of them early is invisible, and so is any reply to a client that is gone. *)
ChoosesEarly(c) ==
    /\ IsPending(c) /\ c \in DOMAIN calls'
    /\ calls[c].lost \/ calls'[c].reply \in Replies(c)
    /\ calls' = [calls EXCEPT ![c] = Decided(@, calls'[c].reply)]
    /\ UNCHANGED store

OnlyStepsOfS3 == [][Next \/ \E c \in DOMAIN calls : ChoosesEarly(c)]_vars
THEOREM EachFaultIsAllowed == Faulty => OnlyStepsOfS3
=============================================================================
