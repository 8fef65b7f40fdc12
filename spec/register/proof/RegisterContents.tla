-------------------------- MODULE RegisterContents --------------------------
(***************************************************************************)
(* What the register promises about contents: a read returns the value of  *)
(* the last write, and a condition is decided on that value.  The promises *)
(* come first, and then the invariant that proves them.                    *)
(*                                                                         *)
(* This module has no proofs, so TLC can read it, too (ContentsMC).  The   *)
(* theorems are in ContentsProof, FoldProof and LinearProof.               *)
(***************************************************************************)
EXTENDS RegisterOperations, TracedHeads

(* What a head holds. *)

(* The writes that LinearRegister can describe: puts and deletes of a path without versioning *)
(* that was not imported, and with the conditions that it knows.  A gap counts as plain.      *)
IsPlain(change) ==
    /\ change.operation \in {"put", "delete", "gap"}
    /\ change.condition \in {"none", "absent", "exists", "etag_is"}
    /\ ~change.versioned /\ change.version = NullVersion
    /\ "imports" \in DOMAIN change => ~change.imports

ArePlain(line) == \A i \in 1..Len(line) : IsPlain(line[i])

EndsWithPut(line) == Linear!IsThere(line, Len(line))
LastEtag(line) == line[Len(line)].etag

(* The head was not imported, so the origin has no hidden version of it (TracedHeads). *)
HidesNothing(h) == IF "below" \in DOMAIN h THEN h.below = 0 ELSE ~IsExtended(h)

(* If the last write was a put of any kind, the head shows its etag.  After plain writes, the  *)
(* head holds that put or nothing, and each condition held for what the write before had left. *)
Reflects(h, line) ==
    /\ "versions" \in DOMAIN h /\ h.versions \in Seq(AnyVersion)
    /\ EndsWithPut(line) => ~Current(h).deleted /\ Etag(h) = LastEtag(line)
    /\ ArePlain(line) =>
           /\ h.versions = IF EndsWithPut(line)
                           THEN <<[id |-> NullVersion, deleted |-> FALSE, etag |-> LastEtag(line)]>>
                           ELSE <<>>
           /\ HidesNothing(h)
           /\ \A i \in 1..Len(line) : Linear!FindsWhatItRequires(line, i)

HeadsReflectWrites == \A b \in Proposals \cup {None} : Reflects(HeadAt(b), LineageAt(b))

(* For writes of all kinds: heads[i] is the head after the first i writes of a line.  Gaps come *)
(* first.  Each other write was applied to the head before it, so its condition held there.     *)
IsFold(heads, line) ==
    /\ DOMAIN heads = 0..Len(line)
    /\ heads[0] = NoHead
    /\ \A i \in 1..Len(line) :
           IF line[i] = Gap THEN heads[i - 1] = Vacant(i - 1) /\ heads[i] = Vacant(i)
           ELSE Outcome(line[i], heads[i - 1]) = "applied" /\ heads[i] = Apply(line[i], heads[i - 1])

(* This holds for Apply.  With TracedApply, even a read may change which versions a head holds. *)
HeadsAreFolds ==
    \A b \in Proposals : \E heads : IsFold(heads, lineage[b]) /\ heads[Len(lineage[b])] = proposed[b].head

OnlyGapsUpTo(generation) == [i \in 1..generation |-> Gap]

(* With either function, a proposal is an earlier one or a vacant head, after at most one change. *)
IsDerivedFrom(b, line, h) ==
    \/ lineage[b] = line /\ proposed[b].head = h
    \/ \E change \in Change : lineage[b] = Extended(line, change, h) /\ proposed[b].head = Apply(change, h)

IsDerived(b) ==
    \/ \E earlier \in Proposals : earlier < b /\ IsDerivedFrom(b, lineage[earlier], proposed[earlier].head)
    \/ \E g \in 0..Len(lineage[b]) : IsDerivedFrom(b, OnlyGapsUpTo(g), Vacant(g))

HeadsAreDerived == \A b \in Proposals : IsDerived(b)

-----------------------------------------------------------------------------
(* Which head a client gets. *)

(* The response with ballot b includes the writes of ballot v.  It may instead come after a *)
(* tombstone that includes them, and that some replica has collected (see also IsPast).     *)
Includes(b, v) ==
    IF b = None THEN \E line \in collected : IsPrefix(lineage[v], line)
    ELSE v <= b /\ IsPast(lineage[v], lineage[b])

(* A response is chosen, and includes all that was chosen when its operation was invoked.  So it *)
(* includes every head that any client had got by then.                                          *)
ResponsesAreCurrent ==
    \A o \in DOMAIN completed :
        /\ o \in DOMAIN invoked /\ completed[o] \in ChosenBallots \cup {None}
        /\ \A v \in invoked[o].chosen : Includes(completed[o], v)

(* Nothing is forgotten whose last write was a put. *)
OnlyDeletionsAreForgotten == \A line \in collected : ~EndsWithPut(line)

ContentPromises == HeadsAreDerived /\ HeadsReflectWrites /\ ResponsesAreCurrent /\ OnlyDeletionsAreForgotten

(* A coordinator decides a change, whether it applies or refuses it, on a head that includes each *)
(* lower ballot that is chosen or may yet be.  So no write comes between the condition and the    *)
(* change.  A claim has no lower ballot.                                                          *)
DecidesOnTheLastWrite(c, counted) ==
    /\ Reflects(Found(c, counted), FoundLineage(c, counted))
    /\ \A v \in Proposals : v < used[c] => IsDead(v)' \/ IsPast(lineage[v], FoundLineage(c, counted))

ChangesSeeTheLastWrite ==
    \A c \in Node, next \in Ballot \cup {None}, counted \in SUBSET group.replicas, change \in Change :
        Propose(c, used[c], next, counted, change) => DecidesOnTheLastWrite(c, counted)

-----------------------------------------------------------------------------
(* As long as no tombstone is collected, there is one sequence of writes.  Each response is a *)
(* prefix of it, and has at least the writes that it had when the operation was invoked.      *)
ResponsesArePrefixes ==
    \A o \in DOMAIN completed : IsPrefix(Responded[o], Writes) /\ Begun[o] <= Len(Responded[o])

(* The hypotheses of LinearProof. *)
NothingIsCollected == collected = {}
WritesArePlain == ArePlain(Writes)

-----------------------------------------------------------------------------
(* The invariant, on top of that of RegisterInvariant. *)

(* What was chosen when an operation was invoked cannot be overtaken by a lower ballot that is *)
(* proposed later, and is known to each read that begins later.                                *)
InvocationsAreRecorded ==
    \A o \in DOMAIN invoked : \A v \in invoked[o].chosen :
        /\ v \in ChosenBallots
        /\ \A b \in 1..v : IsBallot(b) /\ b \notin invoked[o].proposals => IsDead(b)
        /\ \A q \in DOMAIN reads : q \notin invoked[o].reads => v \in chosenBefore[q]

ContentsInvariant == IsFiniteSet(Proposals) /\ HeadsAreDerived /\ InvocationsAreRecorded /\ ResponsesAreCurrent
=============================================================================
