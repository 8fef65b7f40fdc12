------------------------- MODULE TieringEffectsProof ------------------------
(***************************************************************************)
(* What a step of TieringMC can do to each variable.  The other proofs     *)
(* rely on this summary, and look at no action but Write.                  *)
(***************************************************************************)
EXTENDS NumbersProof, TieringInvariant

(* The origin carries out request r. *)
Lands(r) ==
    /\ Satisfies(r.condition)
    /\ origin' = IF r.head.deleted THEN NoObject ELSE Object(r.head.generation, r.head.etag)
    /\ Responses => reached' = Max(reached, Held(origin', newest))

(* Node n probes the origin with the head of its round. *)
Probes(n) ==
    /\ round[n].generation > 0 /\ probed'[n].head = HeadOf(round[n].generation)
    /\ probed'[n].found = origin /\ origin' = origin
    /\ origin.generation > 0 => sent # {}

(* A round or request stays awaited by each node that still waits, and by each that has a new *)
(* record.                                                                                    *)
StaysAwaited(before, after) ==
    \A n \in Node : Waits(n)' => n \in after \/ (n \notin before /\ Waits(n) /\ archived'[n] = archived[n])

OriginMoves == UNCHANGED <<origin, reached>> \/ \E r \in requests : Lands(r)
AdmittedGrows == admitted' = admitted \/ (IsConflict(origin) /\ admitted \subseteq admitted')
SentGrows == sent' = sent \/ \E n \in Node : probed[n] # NoProbe

RequestsMove ==
    \A q \in requests' :
        \/ \E r \in requests :
               q.head = r.head /\ q.seen = r.seen /\ q.condition = r.condition /\ StaysAwaited(r.since, q.since)
        \/ \E n \in Node :
               /\ probed[n] # NoProbe /\ q.head = probed[n].head /\ q.seen = probed[n].found
               /\ MayReplace(q) /\ StaysAwaited(round[n].since, q.since)

RoundsMove ==
    \A n \in Node :
        \/ round'[n].generation \in {0, newest}
        \/ round'[n].generation = round[n].generation /\ StaysAwaited(round[n].since, round'[n].since)

ProbesMove ==
    \A n \in Node : probed'[n] # NoProbe =>
        /\ probed'[n] = probed[n] \/ Probes(n)
        /\ round[n].generation > 0 => round'[n].generation = round[n].generation

CalmMoves ==
    \A n \in Node : calm'[n] =>
        /\ archived'[n] = archived[n]
        /\ (calm[n] /\ probed'[n] = probed[n]) \/ (Probes(n) /\ Waits(n) /\ ~AliveBefore(n))

KnowsMoves ==
    \A n \in Node :
        \/ knows'[n] \in {0, knows[n]}
        \/ Probes(n) /\ knows'[n] = Shows(probed'[n])
        \/ \E r \in requests : Lands(r) /\ knows'[n] = r.head.generation

RecordsMove ==
    /\ recorded \subseteq recorded'
    /\ \A n \in Node :
           archived'[n] = 0 \/ IsRecorded(n)' \/ (archived'[n] = archived[n] /\ finalized'[n] = finalized[n])
    /\ \A record \in recorded' \ recorded : \E n \in Node :
           \/ record.generation = knows[n] /\ (record.finalized => IsFirst(knows[n]))
           \/ record.generation = archived[n] /\ archived[n] > 0 /\ calm[n] /\ Shows(probed[n]) = archived[n]

DisksMove ==
    \A n \in Node :
        \/ has'[n] = has[n] /\ (evicted'[n] => evicted[n])
        \/ has'[n] = has[n] /\ archived[n] >= has[n] /\ (HasReturned(has[n]) => finalized[n])
        \/ has'[n] = newest /\ IsDeleted(newest)
        \/ has'[n] = 0 /\ IsDeleted(has[n])

ForgotMoves ==
    \A n \in Node : forgot'[n] # forgot[n] =>
        /\ forgot'[n] = has[n] /\ IsDeleted(has[n])
        /\ \/ archived[n] >= has[n] /\ finalized[n] /\ NamesNoBytes(has[n])
           \/ \E m \in Node : forgot[m] >= has[n]

EarlyMoves == early' => early \/ (Responses /\ \E n \in Node, g \in 1..newest : knows[n] >= g /\ g > reached)

(* The effects of any step but a write. *)
Effects ==
    /\ newest' = newest /\ OriginMoves /\ AdmittedGrows /\ SentGrows /\ RequestsMove /\ RoundsMove /\ ProbesMove
    /\ CalmMoves /\ KnowsMoves /\ RecordsMove /\ DisksMove /\ ForgotMoves /\ EarlyMoves

Writes ==
    /\ \E replicas \in Placed : Write(replicas)
    /\ ended' = IF newest \in Forgotten THEN ended \cup {newest} ELSE ended

-----------------------------------------------------------------------------
LEMMA HeadTypes == Len(Heads) \in Nat /\ \A g \in 1..Len(Heads) : Heads[g] \in Nat
BY HeadsAreEtags

LEMMA Showing ==
    \A p : Shows(p) = IF p.found.present THEN p.found.generation ELSE IF p.head.deleted THEN p.head.generation ELSE 0
BY DEF Shows

LEMMA Noting ==
    ASSUME Typed, NEW n \in Node, NEW waits \in BOOLEAN, NoteRecord(n, waits), Waits(n)' => waits,
           \A m \in Node \ {n} : archived'[m] = archived[m] /\ finalized'[m] = finalized[m], probed' = probed
    PROVE  /\ RequestsMove /\ RoundsMove /\ ProbesMove /\ CalmMoves
           /\ requests' \subseteq Request /\ calm' \in [Node -> BOOLEAN]
           /\ round' \in [Node -> Round]
<1> DEFINE Noted(since) == IF waits THEN since \cup {n} ELSE since \ {n}
<1>1. \A since \in SUBSET Node : StaysAwaited(since, Noted(since)) /\ Noted(since) \in SUBSET Node
  BY DEF StaysAwaited, Waits
<1>2. \A q \in requests' : \E r \in requests : q = [r EXCEPT !.since = Noted(r.since)] BY DEF NoteRecord
<1>3. round' = [m \in Node |-> IF round[m] = NoRound THEN NoRound ELSE [round[m] EXCEPT !.since = Noted(@)]]
  BY Zenon DEF NoteRecord
<1> HIDE DEF Noted
<1>4. RequestsMove /\ requests' \subseteq Request BY <1>1, <1>2 DEF RequestsMove, Typed, Request
<1>5. RoundsMove /\ ProbesMove /\ round' \in [Node -> Round]
  <2>1. NoRound \in Round /\ NoRound.generation = 0 BY DEF NoRound, Round
  <2>2. \A r \in Round : LET q == [r EXCEPT !.since = Noted(@)] IN
            q \in Round /\ q.generation = r.generation /\ StaysAwaited(r.since, q.since)
    BY <1>1 DEF Round
  <2> QED BY <1>3, <2>1, <2>2 DEF RoundsMove, ProbesMove, Typed
<1>6. calm' = [calm EXCEPT ![n] = FALSE] BY Zenon DEF NoteRecord
<1> QED BY <1>4, <1>5, <1>6 DEF CalmMoves, Typed

LEMMA Summary == ASSUME Structure, [MCNext]_allVars PROVE Writes \/ (Effects /\ Typed' /\ ended' = ended)
<1> DEFINE Goal == Effects /\ Typed'
<1> Typed BY DEF Structure
<1> USE DEF tieringVars, history, Typed, Effects, OriginMoves, AdmittedGrows, SentGrows, KnowsMoves, RecordsMove,
            DisksMove, ForgotMoves, EarlyMoves
<1>1. ASSUME NEW n \in Node, NEW g \in 1..newest, NEW by, NEW f \in BOOLEAN, MCConfirm(n, g, by, f) PROVE Goal
  <2>1. \E waits \in BOOLEAN : NoteRecord(n, waits) /\ (waits <=> ~f) BY <1>1 DEF MCConfirm
  <2>2. IsRecorded(n)' BY <1>1 DEF MCConfirm, Confirm, IsRecorded
  <2> QED BY <1>1, <2>1, <2>2, Noting DEF MCConfirm, Confirm, Waits
<1>2. ASSUME NEW n \in Node, MCFinalize(n) PROVE Goal
  <2>1. IsRecorded(n)' BY <1>2 DEF MCFinalize, Finalize, IsRecorded
  <2> QED BY <1>2, <2>1, Noting DEF MCFinalize, Finalize, Waits
<1>3. ASSUME NEW n \in Node, MCInvalidate(n) PROVE Goal BY <1>3, Noting DEF MCInvalidate, Invalidate, Waits
<1>4. ASSUME NEW n \in Node, MCCollect(n) \/ MCCollectVacant(n) PROVE Goal
  <2> USE DEF MCCollect, MCCollectVacant, ForgetRecord
  <2>1. DisksMove /\ ForgotMoves BY <1>4 DEF IsDeleted
  <2>2. RecordsMove BY <1>4
  <2> HIDE DEF DisksMove, ForgotMoves, RecordsMove
  <2> QED BY <1>4, <2>1, <2>2, Noting DEF Waits
<1> USE DEF RequestsMove, RoundsMove, ProbesMove, CalmMoves, StaysAwaited, Waits
<1>5. ASSUME NEW n \in Node, ReadHead(n) PROVE Goal
  <2>1. [generation |-> newest, since |-> {}] \in Round /\ NoRound.generation = 0 BY HeadTypes DEF Round, NoRound
  <2> QED BY <1>5, <2>1 DEF ReadHead
<1>6. ASSUME NEW n \in Node, MCProbe(n) PROVE Goal
  <2>1. round[n].generation \in 1..Len(Heads)
    BY <1>6, HeadTypes DEF MCProbe, Probe, HeadOf, Round, Structure, NothingIsAhead
  <2>2. HeadOf(round[n].generation) \in HeadRead BY <2>1, HeadTypes DEF HeadOf, HeadRead, IsDeleted
  <2>3. Probes(n) /\ knows'[n] = Shows(probed'[n]) /\ knows'[n] \in Nat
    BY <1>6, <2>1, <2>2, Showing DEF MCProbe, Probe, Probes, HeadRead, ObjectFound
  <2>4. probed' \in [Node -> ProbeResult] BY <1>6, <2>2 DEF MCProbe, Probe, ProbeResult
  <2>5. Typed' BY <1>6, <2>3, <2>4 DEF MCProbe, Probe
  <2> QED BY <1>6, <2>3, <2>5 DEF MCProbe, Probe
<1>7. NoProbe \in ProbeResult /\ NoRound \in Round /\ NoRound.generation = 0
  BY DEF ProbeResult, Round, NoRound, NoProbe, NoObject, HeadRead, ObjectFound
<1>8. ASSUME NEW n \in Node, MCGiveUp(n) \/ MCRestart(n) PROVE Goal
  BY <1>7, <1>8 DEF MCGiveUp, GiveUp, MCRestart, Forget
<1>9. ASSUME NEW n \in Node, MCShip(n) PROVE Goal
  <2>1. requests' \subseteq Request
    <3>1. probed[n].head \in HeadRead /\ probed[n].found \in ObjectFound /\ round[n].since \in SUBSET Node
      BY DEF ProbeResult, Round
    <3>2. Unchanged(probed[n].found) \in Condition BY ONLY <3>1 DEF Condition, Unchanged, EtagIs, Absent, ObjectFound
    <3>3. [by |-> n, head |-> probed[n].head, seen |-> probed[n].found,
           condition |-> Unchanged(probed[n].found), since |-> round[n].since] \in Request
      BY <3>1, <3>2 DEF Request
    <3> QED BY <1>9, <3>3 DEF MCShip
  <2>2. RequestsMove BY <1>9 DEF MCShip, Ship, MayReplace
  <2> HIDE DEF RequestsMove
  <2> QED BY <1>7, <1>9, <2>1, <2>2 DEF MCShip, Ship
<1>10. ASSUME NEW r \in requests, Land(r) \/ LandAndRespond(r) PROVE Goal
  <2>1. Lands(r) BY <1>10 DEF Land, LandAndRespond, Done, Lands
  <2>2. origin' \in ObjectFound /\ r.by \in Node /\ r.head.generation \in Nat
    BY <2>1 DEF Lands, Request, HeadRead, ObjectFound, Object, NoObject
  <2> QED BY <1>10, <2>1, <2>2 DEF Land, LandAndRespond, Done, Shipped
<1>11. ASSUME NEW r \in requests, Expire(r) PROVE Goal BY <1>11 DEF Expire
<1>12. ASSUME NEW n \in Node, MCEvict(n) PROVE Goal BY <1>12 DEF MCEvict, Evict
<1>13. ASSUME NEW n \in Node, MCAdopt(n) \/ CopyPart(n) \/ EndUpload(n) PROVE Goal
  BY <1>13 DEF MCAdopt, CopyPart, EndUpload
<1>14. ASSUME NEW n \in Node, NEW g \in 1..newest, MCRespond(n, g) PROVE Goal BY <1>14 DEF MCRespond, Respond
<1>15. ASSUME MCAdmit \/ UNCHANGED allVars PROVE Goal BY <1>15 DEF MCAdmit, Admit, allVars
<1>16. Effects => ended' = ended BY DEF MCNext, allVars
<1>17. \A replicas \in Placed : MCNext /\ Write(replicas) => Writes BY DEF MCNext, Write, Writes
<1> HIDE DEF Effects, Typed
<1> QED
  BY <1>1, <1>2, <1>3, <1>4, <1>5, <1>6, <1>8, <1>9, <1>10, <1>11, <1>12, <1>13, <1>14, <1>15, <1>16, <1>17,
     ShippersAreNodes DEF MCNext, MCStep
=============================================================================
