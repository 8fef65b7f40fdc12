------------------------- MODULE RegisterRefinesS3 -------------------------
(***************************************************************************)
(* LinearRegister refines S3, as one key of an unversioned bucket.  Since  *)
(* Register refines LinearRegister (LinearMC), it does, too.               *)
(*                                                                         *)
(* LinearRegister appends any number of writes in one step, and does not   *)
(* say who asked for them.  S3 needs three steps for each: Invoke,         *)
(* TakeEffect and Return.  The stuttering variable `steps` counts those    *)
(* (Lamport and Merz, "Auxiliary Variables in TLA+").  An operation, whose *)
(* answer is a state of the object, is mapped to a GetObject.              *)
(***************************************************************************)
EXTENDS LinearRegister, S3Requests

CONSTANTS Etag, WritesMax

VARIABLE steps

AnyWrite ==
    [operation : {"put", "delete"}, etag : Etag, condition : {"none", "absent", "exists"}]
    \cup [operation : {"put", "delete"}, etag : Etag, condition : {"etag_is"}, wantedEtag : Etag]

(* TLC needs candidates for writes'; LinearRegister's Next decides among them. *)
Extensions == UNION { [1..n -> AnyWrite] : n \in 0..(WritesMax - Len(writes)) }

StutteringNext ==
    IF steps < 3 * Len(writes)
    THEN steps' = steps + 1 /\ UNCHANGED linearVars
    ELSE (\E more \in Extensions : writes' = writes \o more) /\ Next /\ UNCHANGED steps

Stuttering == Init /\ steps = 0 /\ [][StutteringNext]_<<linearVars, steps>>

-----------------------------------------------------------------------------
RequestOf(w) ==
    LET r == IF w.operation = "put" THEN Put(1, <<w.etag>>) ELSE Delete(1) IN
    CASE w.condition = "none"    -> r
      [] w.condition = "absent"  -> IfNoneMatch(r)
      [] w.condition = "exists"  -> [r EXCEPT !.condition = "If-Match: *"]
      [] w.condition = "etag_is" -> IfMatch(<<w.wantedEtag>>, r)

BodyAfter(n) == IF IsThere(writes, n) THEN <<writes[n].etag>> ELSE <<0>>

StoreAfter(n) ==
    [state |-> "unversioned", uploads |-> <<>>, issued |-> {},
     versions |-> <<IF IsThere(writes, n) THEN <<[id |-> 0, body |-> BodyAfter(n)]>> ELSE <<>> >>]

Applied == (steps + 1) \div 3
Writer == 0

Pending(r, since) ==
    [request |-> r, reply |-> [status |-> 0], lost |-> FALSE,
     seen |-> { StoreAfter(n) : n \in since..Applied }]

Acknowledged(n) ==
    [request |-> RequestOf(writes[n]), seen |-> {}, lost |-> FALSE,
     reply |-> [status |-> IF IsThere(writes, n) THEN 200 ELSE 204,
                etag |-> BodyAfter(n), version |-> 0]]

InFlight ==
    [o \in DOMAIN begun \ DOMAIN responded |-> Pending(Get(1), begun[o])]
    @@ CASE steps % 3 = 0 -> <<>>
         [] steps % 3 = 1 -> Writer :> Pending(RequestOf(writes[Applied + 1]), Applied)
         [] steps % 3 = 2 -> Writer :> Acknowledged(Applied)

Requests == {Get(1)} \cup { RequestOf(w) : w \in AnyWrite }

S3 == INSTANCE S3 WITH
    Key <- {1}, Id <- {1}, Call <- Operation \cup {Writer}, AnyRequest <- Requests,
    store <- StoreAfter(Applied), calls <- InFlight

TakesStepsOfS3 == S3!Spec

(* A reply leaves no trace in the state of S3, so it is compared separately. *)
ReplyAfter(n) ==
    IF IsThere(writes, n) THEN [status |-> 200, etag |-> BodyAfter(n), body |-> BodyAfter(n)]
    ELSE [status |-> 404]

GivesRepliesOfS3 ==
    [][\A o \in DOMAIN responded' \ DOMAIN responded :
           ReplyAfter(Len(responded'[o])) \in S3!Replies(o)]_responded

THEOREM ARegisterIsAKeyOfABucket == Stuttering => TakesStepsOfS3 /\ GivesRepliesOfS3
=============================================================================
