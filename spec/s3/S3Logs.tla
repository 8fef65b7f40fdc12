------------------------------- MODULE S3Logs -------------------------------
(***************************************************************************)
(* The input of S3LogTrace; this one is an example.  Logs have many steps  *)
(* in common, so they refer to them by position.  A step is an action's    *)
(* name, a call, and a request or a reply if the action needs one.         *)
(***************************************************************************)
EXTENDS Integers, S3Requests

Steps ==
    << <<"Invoke", 1, Put(1, <<7>>)>>, <<"Execute", 1, Wrote(<<7>>, 0)>>, <<"ServerError", 1>> >>

(* `state` is that of the store, and `objects` has the initial body of each key. *)
Logs == << [state |-> "unversioned", objects |-> << <<0>> >>, steps |-> <<1, 2, 3>>] >>

PrintsEachStep == FALSE
=============================================================================
