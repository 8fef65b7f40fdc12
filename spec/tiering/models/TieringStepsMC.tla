--------------------------- MODULE TieringStepsMC ---------------------------
(***************************************************************************)
(* A replay applies actions to the values that events report, whereas      *)
(* TieringNext chooses most arguments itself.  This model applies each     *)
(* action to all values of its parameters' types, whether or not they make *)
(* sense, and checks that every resulting behaviour is one of TieringSpec. *)
(* Four steps are enough to take each action.                              *)
(***************************************************************************)
EXTENDS TracedTiering

CONSTANT StepsMax

VARIABLE steps

FewNumbers == 0..1

AnyInit == \E nodes \in SUBSET {1} : TieringInitFor(nodes)

AnyStep ==
    \E n \in DOMAIN archived :
        \/ Invalidate(n) \/ Forget(n) \/ LoseRecord(n) \/ ForgetAll(n)
        \/ \E read \in HeadRead, found \in ObjectFound : Probe(n, read, found)
        \/ \E etag \in Nat : Admit(etag)
        \/ \E condition \in [kind : {"etag_is", "absent", "none"}, etag : Nat], inTime \in BOOLEAN :
               Ship(n, condition, inTime)
        \/ \E generation \in Nat :
               \/ Stage(generation) \/ Shipped(n, generation)
               \/ \E waited \in BOOLEAN : Finalize(n, generation, waited)
               \/ \E isTiered \in BOOLEAN : ForgetRecord(n, generation, isTiered)
               \/ \E by \in {"ship", "probe", "learned"}, isFinalized, isFirst \in BOOLEAN :
                      Confirm(n, generation, by, isFinalized, isFirst)

StepsNext == steps < StepsMax /\ AnyStep /\ steps' = steps + 1

StepsSpec == AnyInit /\ steps = 0 /\ [][StepsNext]_<<tieringVars, steps>>

THEOREM AReplayIsABehaviourOfTiering == StepsSpec => TieringSpec
=============================================================================
