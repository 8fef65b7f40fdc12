---------------------------- MODULE S3Histories ----------------------------
(***************************************************************************)
(* The input of S3Trace; this one is an example.  A call is a request and  *)
(* its reply, which is Code(0) if the outcome is unknown.  The event c     *)
(* sends call c, and the event -c returns it.                              *)
(***************************************************************************)
EXTENDS Integers, S3Requests

PutAndMiss == << <<Put(1, <<7>>), Wrote(<<7>>, 0)>>, <<Get(1), Code(404)>> >>

(* The first is accepted, as the read overlaps the write.  The second is not. *)
Histories ==
    << [state |-> "unversioned", calls |-> PutAndMiss, events |-> <<1, 2, -1, -2>>],
       [state |-> "unversioned", calls |-> PutAndMiss, events |-> <<1, -1, 2, -2>>] >>
=============================================================================
