----------------------------- MODULE ApplyProof -----------------------------
(***************************************************************************)
(* The assumption ApplyCountsGenerations of BasicsProof holds for the      *)
(* function of Heads, and for the one that replays use in its place.  This *)
(* module does not extend BasicsProof, so it cannot use the assumption     *)
(* itself.                                                                 *)
(***************************************************************************)
EXTENDS RegisterInvariant, TracedHeads, TLAPS

THEOREM PlainChangesCountGenerations ==
    \A change, line, h :
        IsHead(h) => CountsGenerations(change, line, h, Extended(line, change, h), Apply(change, h))
BY DEF CountsGenerations, IsHead, Extended, Apply

LEMMA MoreFields == \A h, fields : IsHead(h) => IsHead(h @@ fields) /\ (h @@ fields).generation = h.generation
BY DEF IsHead, @@

(* What replaces Extended where TracedApply replaces Apply, as in TracedRegisterMC. *)
TracedExtended(line, change, h) == IF TracedOutcome(change, h) = "applied" THEN Append(line, change) ELSE line

THEOREM TracedChangesCountGenerations ==
    \A change, line, h :
        IsHead(h) => CountsGenerations(change, line, h, TracedExtended(line, change, h), TracedApply(change, h))
<1> TAKE change, line, h
<1> HAVE IsHead(h)
<1> DEFINE new == IF TracedOutcome(change, h) = "applied" THEN Written(change, h) ELSE h
<1>1. IsHead(Written(change, h)) /\ Written(change, h).generation = h.generation + 1 BY MoreFields DEF Written, IsHead
<1>2. IsHead(WithDefaults(new)) /\ WithDefaults(new).generation = new.generation BY <1>1, MoreFields DEF WithDefaults
<1>3. IsHead(TracedApply(change, h)) /\ TracedApply(change, h).generation = new.generation
  BY <1>1, <1>2 DEF TracedApply, IsHead
<1> QED BY <1>1, <1>3 DEF CountsGenerations, TracedExtended
=============================================================================
