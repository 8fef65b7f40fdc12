------------------------ MODULE TieringStructureProof -----------------------
(***************************************************************************)
(* Layers 1 and 2 of TieringInvariant are inductive.                       *)
(***************************************************************************)
EXTENDS TieringEffectsProof

(* Any step but a write. *)
IsStep == Structure /\ Effects /\ Typed' /\ ended' = ended

(* The part of Typed that arithmetic needs. *)
Numbers ==
    /\ newest \in Nat /\ origin.generation \in Nat
    /\ \A r \in requests : r.head.generation \in Nat /\ r.seen.generation \in Nat
    /\ \A record \in recorded : record.generation \in Nat
    /\ \A n \in Node :
           /\ knows[n] \in Nat /\ archived[n] \in Nat /\ has[n] \in Nat /\ forgot[n] \in Nat
           /\ round[n].generation \in Nat /\ probed[n].found.generation \in Nat

LEMMA Types == Typed => Numbers
BY HeadTypes DEF Typed, Round, ProbeResult, Numbers, Request, HeadRead, ObjectFound

LEMMA TypesAfterwards == Typed' => Numbers'
BY Types, PTL

LEMMA StepTypes == ASSUME IsStep PROVE Numbers /\ Numbers'
BY Types, TypesAfterwards DEF IsStep, Structure

LEMMA HighestIsMaximum ==
    ASSUME NEW k \in Nat, NEW S, S \subseteq 0..k, 0 \in S PROVE Highest(S) \in S /\ \A g \in S : g <= Highest(S)
<1>1. \E x \in S : \A y \in S : y <= x BY BoundedMaximum, Zenon
<1> QED BY <1>1, Zenon DEF Highest

USE DEF IsStep, Structure, Effects, Numbers, tieringVars, Deleted

(* What a request leaves in the origin. *)
LEMMA Landing ==
    ASSUME IsStep, NEW r \in requests, Lands(r)
    PROVE  /\ r.head.generation \in 1..newest /\ IsGenuine(origin')
           /\ origin'.present <=> ~IsDeleted(r.head.generation)
           /\ origin'.present => origin'.generation = r.head.generation /\ origin'.etag = Heads[r.head.generation]
BY StepTypes DEF Lands, RequestsOK, IsChosen, HeadOf, IsGenuine, IsDeleted, Object, NoObject

(* What a probe shows. *)
LEMMA Probing ==
    ASSUME IsStep, NEW n \in Node, Probes(n)
    PROVE  /\ newest > 0 /\ IsGenuine(origin) /\ IsChosen(probed'[n].head) /\ origin' = origin
           /\ LET g == Shows(probed'[n]) IN
              g \in 0..newest /\ IF origin.present THEN g = origin.generation ELSE g = 0 \/ IsDeleted(g)
BY StepTypes, Showing DEF Probes, OriginIsGenuine, IsGenuine, IsChosen, HeadOf, NothingIsAhead

-----------------------------------------------------------------------------
LEMMA StructureAtFirst == ASSUME MCInit PROVE Structure
<1> USE DEF MCInit, TieringInit, NoRound
<1>1. Typed BY HeadTypes, ObjectsAreFound DEF Typed, Round, ProbeResult, NoProbe, NoObject, HeadRead, ObjectFound
<1> QED BY <1>1 DEF NothingIsAhead, OriginIsGenuine, ProbesOK, RequestsOK, RecordsOK

LEMMA WritesKeepStructure == ASSUME Structure, Writes PROVE Structure'
<1> USE DEF Writes, Write
<1>1. Typed' BY HeadTypes DEF Typed
<1>2. NothingIsAhead' /\ RecordsOK' BY Types DEF NothingIsAhead, RecordsOK, IsRecorded
<1> QED BY <1>1, <1>2, Types DEF OriginIsGenuine, ProbesOK, RequestsOK, IsChosen, IsGenuine, MayReplace, IsConflict

LEMMA StepsKeepStructure == ASSUME IsStep PROVE Structure'
<1> Numbers /\ Numbers' BY StepTypes
<1>1. \A n \in Node : knows'[n] <= newest BY Landing, Probing DEF KnowsMoves, NothingIsAhead
<1>2. NothingIsAhead' BY <1>1 DEF NothingIsAhead, DisksMove, ForgotMoves, RoundsMove, RecordsMove, RecordsOK, IsRecorded
<1>3. OriginIsGenuine' BY Landing, Probing DEF OriginIsGenuine, IsGenuine, OriginMoves, SentGrows, ProbesMove
<1>4. ProbesOK' BY Probing DEF ProbesOK, ProbesMove, Probes, IsChosen, IsGenuine, HeadOf
<1>5. RequestsOK' BY DEF RequestsOK, RequestsMove, ProbesOK, AdmittedGrows, IsChosen, IsGenuine, MayReplace, IsConflict
<1>6. RecordsOK' BY DEF RecordsOK, RecordsMove, IsRecorded
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6

-----------------------------------------------------------------------------
LEMMA Reaching ==
    ASSUME Numbers', reached \in Nat, reached' = Max(reached, Held(origin', newest'))
    PROVE  OriginIsReached' /\ reached <= reached'
<1> DEFINE S == {0} \cup { g \in 1..newest' : IsDeleted(g) }
<1>1. newest' \in Nat /\ S \subseteq 0..newest' /\ 0 \in S /\ \A g \in 1..newest' : IsDeleted(g) => g \in S OBVIOUS
<1>2. Held(origin', newest') = IF origin'.present THEN origin'.generation ELSE Highest(S) BY DEF Held
<1> HIDE DEF S
<1>3. Highest(S) \in S /\ \A g \in S : g <= Highest(S) BY <1>1, HighestIsMaximum
<1> QED BY <1>1, <1>2, <1>3 DEF OriginIsReached, Max

LEMMA KnowledgeAtFirst == ASSUME MCInit PROVE Knowledge
BY DEF MCInit, TieringInit, Knowledge, AcknowledgedIsAtOrigin, OriginIsReached, KnownIsReached

LEMMA WritesKeepKnowledge == ASSUME Structure', Knowledge, Writes PROVE Knowledge'
<1> USE DEF Knowledge, Writes, Write
<1>1. Responses => reached \in Nat /\ reached' = Max(reached, Held(origin', newest')) BY DEF OriginIsReached
<1>2. Responses => OriginIsReached' /\ reached <= reached' BY <1>1, Reaching, TypesAfterwards
<1> QED BY <1>2, TypesAfterwards DEF AcknowledgedIsAtOrigin, OriginIsReached, KnownIsReached

LEMMA StepsKeepKnowledge == ASSUME IsStep, Knowledge PROVE Knowledge'
<1> Numbers /\ Numbers' BY StepTypes
<1> USE DEF Knowledge, OriginIsReached, KnownIsReached
<1>1. Responses => OriginIsReached' /\ reached <= reached' BY Reaching DEF OriginMoves, Lands
<1>2. Responses => KnownIsReached' BY <1>1, Landing, Probing DEF KnowsMoves
<1> QED BY <1>1, <1>2 DEF AcknowledgedIsAtOrigin, EarlyMoves
=============================================================================
