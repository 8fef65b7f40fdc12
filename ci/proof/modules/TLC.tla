--------------------------------- MODULE TLC --------------------------------
(***************************************************************************)
(* The two operators of the standard module TLC that our specs use, as     *)
(* "Specifying Systems" defines them.  tlapm's own module only declares    *)
(* them, so nothing can be proved about them.                              *)
(***************************************************************************)
key :> value == [k \in {key} |-> value]
first @@ second ==
    [k \in (DOMAIN first) \cup (DOMAIN second) |-> IF k \in DOMAIN first THEN first[k] ELSE second[k]]
=============================================================================
