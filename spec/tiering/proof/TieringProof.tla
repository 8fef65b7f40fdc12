---------------------------- MODULE TieringProof ----------------------------
(***************************************************************************)
(* Layer 3 of TieringInvariant is inductive, and the cache's two central   *)
(* promises follow, for any constants of TieringMC.                        *)
(*                                                                         *)
(* The theorems are about MCSpec.  They do not cover another writer        *)
(* (ForeignSpec), or the eviction of a register that has a body            *)
(* (DroppingSpec).                                                         *)
(***************************************************************************)
EXTENDS TieringStructureProof

USE DEF IsStep, Structure, Effects, Numbers, tieringVars, Deleted

LEMMA Beginning == ASSUME Numbers, EndedIsClean PROVE Began(newest) \in Nat /\ Began(newest) \in {0} \cup ended
<1> DEFINE S == {0} \cup { g \in ended : g < newest }
<1>1. S \subseteq 0..newest /\ 0 \in S /\ S \subseteq {0} \cup ended /\ Began(newest) = Highest(S)
  BY DEF EndedIsClean, Began
<1> HIDE DEF S
<1> QED BY <1>1, HighestIsMaximum

(* The heart of eviction: if a request names the newest bytes and ships others, the newest bytes *)
(* have returned.  Its head lies between the object that it saw and the newest head, and all     *)
(* three are after the last clean break.                                                         *)
LEMMA OnlyReturnedBytesAreReplaced ==
    ASSUME Structure, EndedIsClean, HoldsBody, NEW r \in requests, Satisfies(r.condition),
           Heads[r.head.generation] # Heads[newest]
    PROVE  HasReturned(newest)
<1> Numbers BY Types
<1>1. r.seen.present /\ r.seen.etag = Heads[newest]
  BY DEF RequestsOK, MayReplace, Satisfies, Unchanged, EtagIs, Absent, HoldsBody
<1>2. Began(newest) \in 0..r.seen.generation BY <1>1, Beginning DEF EndedIsClean, IsCleanBreak
<1>3. r.head.generation \in (Began(newest) + 1)..(newest - 1) BY <1>2 DEF RequestsOK, MayReplace, IsChosen
<1>4. \/ Heads[newest] \in admitted
      \/ /\ r.seen.generation \in Max(Began(newest), 1)..(r.head.generation - 1)
         /\ Heads[r.seen.generation] = Heads[newest]
  BY <1>1, <1>2 DEF RequestsOK, MayReplace, IsConflict, IsGenuine, Max
<1> QED BY <1>3, <1>4 DEF HasReturned

LEMMA BodyStays == ASSUME IsStep, EndedIsClean, HasBody, HoldsBody, ~HasReturned(newest) PROVE HoldsBody'
<1>1. \A r \in requests : Lands(r) => Heads[r.head.generation] = Heads[newest] BY OnlyReturnedBytesAreReplaced DEF Lands
<1> QED BY <1>1, Landing, StepTypes DEF OriginMoves, HoldsBody, HasBody, IsDeleted

(* Between writes, only an admission changes the lineage, and no object of ours is ever admitted. *)
LEMMA SameLineage ==
    ASSUME IsStep
    PROVE  /\ IsFirst(newest) => IsFirst(newest)'
           /\ HasReturned(newest) => HasReturned(newest)'
           /\ HoldsBody /\ HasReturned(newest)' => HasReturned(newest)
<1>1. Began(newest)' = Began(newest)
  <2>1. {0} \cup { g \in ended' : g < newest' } = {0} \cup { g \in ended : g < newest } OBVIOUS
  <2> QED BY ONLY <2>1, Zenon DEF Began
<1> QED BY <1>1 DEF IsFirst, HasReturned, AdmittedGrows, HoldsBody, IsConflict

LEMMA StillNothingBefore == ASSUME IsStep, NEW g \in 0..newest, NothingBefore(g) PROVE NothingBefore(g)'
BY StepTypes DEF NothingBefore, RequestsMove, RoundsMove, ProbesOK, IsChosen

LEMMA StillSettled == ASSUME IsStep, IsSettled PROVE IsSettled'
<1>1. PICK g \in 0..newest : g = newest BY StepTypes
<1>2. NothingBefore(g)' BY <1>1, StillNothingBefore DEF IsSettled
<1> QED BY <1>1, <1>2, Landing, StepTypes DEF IsSettled, NothingBefore, OriginMoves, HoldsNewest, HoldsBody

LEMMA StillClean == ASSUME IsStep, NEW g \in 1..newest, IsCleanBreak(g) PROVE IsCleanBreak(g)'
<1> USE DEF IsCleanBreak
<1>1. NothingBefore(g)' BY StillNothingBefore, StepTypes
<1>2. origin'.present => origin'.generation > g BY Landing, StepTypes DEF OriginMoves, NothingBefore
<1> QED BY <1>1, <1>2 DEF RequestsMove, ProbesMove, Probes, NoProbe, NoObject

LEMMA Finalizing ==
    ASSUME Structure, FinalizedIsSettled, NEW n \in Node, newest > 0, archived[n] >= newest
    PROVE  IsKnown /\ (finalized[n] => IsSettled \/ IsFirst(newest))
BY Types DEF FinalizedIsSettled, RecordsOK, IsRecorded, NothingIsAhead, IsKnown

LEMMA Collecting == ASSUME Structure, IsDeleted(newest), IsSettled, NamesNoBytes(newest) PROVE IsCleanBreak(newest)
<1> USE DEF NamesNoBytes, IsSettled, IsChosen
<1>1. \A r \in requests : ~r.seen.present BY Types DEF RequestsOK, MayReplace, Unchanged, EtagIs, Absent
<1>2. \A n \in Node : ~probed[n].found.present
  BY Types DEF ProbesOK, NothingBefore, IsGenuine, IsDeleted, NoProbe, NoObject
<1> QED BY <1>1, <1>2 DEF IsCleanBreak, HoldsNewest

-----------------------------------------------------------------------------
LEMMA CustodyAtFirst == ASSUME MCInit PROVE Custody
BY DEF MCInit, TieringInit, Custody, OlderIsAwaited, CalmIsSettled, FinalizedIsSettled, ForgottenIsClean, EndedIsClean,
       KnownStays, EvictedIsSafe, NewestIsPlaced, HasBody, Waits

LEMMA WritesKeepCustody == ASSUME Structure, Custody, Writes PROVE Custody'
<1> Numbers BY Types
<1> USE DEF Custody, Writes, Write, NothingIsAhead
<1>1. OlderIsAwaited' /\ CalmIsSettled' BY DEF OlderIsAwaited, CalmIsSettled, RecordsOK, IsRecorded
<1>2. FinalizedIsSettled' /\ ForgottenIsClean' /\ KnownStays' /\ EvictedIsSafe'
  BY DEF FinalizedIsSettled, ForgottenIsClean, KnownStays, IsKnown, EvictedIsSafe
<1>3. \A g : IsCleanBreak(g) => IsCleanBreak(g)' BY DEF IsCleanBreak, NothingBefore
<1>4. EndedIsClean' BY <1>3 DEF EndedIsClean, ForgottenIsClean, Forgotten
<1>5. \A replicas \in Placed : \E n \in Node : n \in replicas BY ONLY BodiesArePlaced, ShippersAreNodes, Zenon
<1> QED BY <1>1, <1>2, <1>4, <1>5 DEF NewestIsPlaced

LEMMA StepsKeepCustody == ASSUME IsStep, Custody PROVE Custody'
<1> Numbers /\ Numbers' BY StepTypes
<1> USE DEF Custody
<1>1. \A n \in Node : Probes(n) /\ Shows(probed'[n]) = newest => HoldsNewest /\ HoldsNewest'
  BY Probing DEF HoldsNewest, HoldsBody, IsGenuine, IsDeleted
<1>2. OlderIsAwaited' BY DEF OlderIsAwaited, RequestsMove, RoundsMove, StaysAwaited, ProbesOK, IsChosen
<1>3. CalmIsSettled'
  <2>1. \A n \in Node : Waits(n) /\ archived[n] = newest /\ ~AliveBefore(n) => NothingBefore(newest)
    BY DEF OlderIsAwaited, AliveBefore, NothingBefore
  <2> QED BY <1>1, <2>1, StillSettled DEF CalmIsSettled, CalmMoves, IsSettled
<1>4. FinalizedIsSettled' BY StillSettled, SameLineage DEF FinalizedIsSettled, CalmIsSettled, RecordsMove
<1>5. ASSUME NEW n \in Node, newest > 0, forgot'[n] = newest PROVE IsCleanBreak(newest)'
  <2>1. PICK g \in 1..newest : g = newest BY <1>5
  <2>2. IsCleanBreak(newest) BY <1>5, Finalizing, Collecting DEF ForgottenIsClean, ForgotMoves, NothingIsAhead, IsFirst
  <2>3. IsCleanBreak(g)' BY <2>1, <2>2, StillClean
  <2> QED BY <2>1, <2>3 DEF IsCleanBreak, NothingBefore
<1>6. EndedIsClean' BY StillClean DEF EndedIsClean
<1>7. KnownStays'
  <2>1. \A n \in Node : HasBody /\ knows'[n] = newest => knows[n] = newest \/ HoldsBody'
    BY <1>1, Landing DEF KnowsMoves, HasBody, HoldsNewest, HoldsBody
  <2>2. HasBody /\ IsKnown' => IsKnown \/ HoldsBody' BY <2>1 DEF IsKnown, RecordsMove, RecordsOK, IsRecorded
  <2> QED BY <2>2, BodyStays, SameLineage DEF KnownStays, HasBody
<1>8. ASSUME NEW n \in Node, HasBody, has'[n] = newest, evicted'[n]
      PROVE  HoldsBody' /\ (HasReturned(newest)' => IsSettled')
  <2> USE DEF HasBody, IsSettled, HoldsNewest
  <2>1. IsFirst(newest) => ~HasReturned(newest) BY Beginning DEF IsFirst, HasReturned
  <2>2. HoldsBody /\ (HasReturned(newest) => IsSettled)
    BY <1>8, <2>1, Finalizing DEF EvictedIsSafe, DisksMove, KnownStays
  <2> QED BY <1>8, <2>2, BodyStays, StillSettled, SameLineage
<1>9. NewestIsPlaced' BY DEF NewestIsPlaced, DisksMove, HasBody
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6, <1>7, <1>8, <1>9 DEF ForgottenIsClean, EvictedIsSafe, HasBody

-----------------------------------------------------------------------------
THEOREM TheTieringInvariantIsKept == MCSpec => []Invariant
<1>1. MCInit => Invariant BY StructureAtFirst, KnowledgeAtFirst, CustodyAtFirst DEF Invariant
<1>2. Invariant /\ [MCNext]_allVars => Invariant'
  BY Summary, WritesKeepStructure, WritesKeepKnowledge, WritesKeepCustody,
     StepsKeepStructure, StepsKeepKnowledge, StepsKeepCustody DEF Invariant
<1> QED BY <1>1, <1>2, PTL DEF MCSpec

THEOREM NoWriteThroughIsAcknowledgedEarly == MCSpec => []AcknowledgedIsAtOrigin
<1>1. Invariant => AcknowledgedIsAtOrigin BY DEF Invariant, Knowledge
<1> QED BY <1>1, TheTieringInvariantIsKept, PTL

THEOREM TheNewestBodyIsNeverLost == MCSpec => []NothingLost
<1>1. Invariant => NothingLost BY DEF Invariant, Custody, NewestIsPlaced, EvictedIsSafe, HasBody, HoldsBody, NothingLost
<1> QED BY <1>1, TheTieringInvariantIsKept, PTL
=============================================================================
