-------------------------- MODULE TracedRegisterMC --------------------------
(***************************************************************************)
(* RegisterMC with the heads of TracedHeads: the promises of the register  *)
(* hold with the function that replays apply.                              *)
(*                                                                         *)
(* The promises describe versions by the writes that made them.  No write  *)
(* made a version that a delete uncovers at the origin, so that case is    *)
(* left to TracedHeadsMC.                                                  *)
(***************************************************************************)
EXTENDS RegisterMC, TracedHeads

AtOrigin(id) == <<[id |-> id, deleted |-> FALSE, etag |-> 1]>>

(* An import, a new version above the id base, and a deletion of a hidden version. *)
AfterRecovery ==
    { [Traced(Plain("put", 1, 1)) EXCEPT !.condition = "absent", !.imports = TRUE, !.supplied = AtOrigin(5)],
      [Traced(Versioned(Plain("put", 2, 2))) EXCEPT !.idBase = 10],
      [Traced(Plain("delete", 3, NoEtag)) EXCEPT !.version = 3, !.supplied = AtOrigin(3)] }

ASSUME ChangesAreTraced == AfterRecovery \subseteq TracedChange

(* These replace Extended and IdOf of RegisterPromises. *)
TracedExtended(line, change, h) ==
    IF TracedOutcome(change, h) = "applied" THEN Append(line, change) ELSE line

TracedIdOf(line, i) ==
    IF line[i].imports THEN line[i].supplied[1].id
    ELSE IF line[i].versioned THEN line[i].idBase + i ELSE NullVersion
=============================================================================
