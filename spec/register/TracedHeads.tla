----------------------------- MODULE TracedHeads ----------------------------
(***************************************************************************)
(* Heads as real clusters have them.  Replays take Register with           *)
(* TracedApply in place of Apply, and so with TracedChange in place of     *)
(* Change.  This module adds three things to Heads:                        *)
(*                                                                         *)
(*  - An id base.  A site that was recovered from its origin adds a base   *)
(*    to the ids of new versions, to keep them apart from the lost site's. *)
(*  - Imports.  Such a site takes a path's current version from the        *)
(*    origin.  The older versions stay there, hidden, until a change names *)
(*    one of them or deletes the last version above them.                  *)
(*  - Held versions.  A real head holds only some versions, and the others *)
(*    are in version registers (Versions).  The whole list is kept here,   *)
(*    so outcomes do not depend on which versions were loaded.             *)
(*                                                                         *)
(* The outcome and the versions are a function of the head, the request,   *)
(* and at most one version that the origin supplies.  A change whose       *)
(* inputs contradict the head has an outcome that no event can report, so  *)
(* a replay refuses it.                                                    *)
(*                                                                         *)
(* TracedHeadsMC checks that this agrees with Heads, and what holds        *)
(* whatever the origin supplies.  TracedRegisterMC checks the promises of  *)
(* Register with it.  The code is impl/protocol/change.py.                 *)
(***************************************************************************)
EXTENDS Heads, TLC

(* `supplied` is empty, or has the one version that the origin supplies.  `held` are the ids *)
(* that the coordinator wants the real head to hold afterwards.                              *)
TracedChange ==
    [operation : {"put", "mark", "delete", "amend", "read"},
     condition : {"none", "absent", "exists", "etag_is", "etag_is_not", "generation_is"},
     wantedEtag : Nat, wantedGeneration : Nat, write : Nat, etag : Nat, versioned : BOOLEAN,
     version : Nat, idBase : Nat, imports : BOOLEAN, supplied : Seq(AnyVersion), held : Seq(Nat)]

(* A change of Heads, at a site that was never recovered. *)
Traced(change) == change @@ [idBase |-> 0, imports |-> FALSE, supplied |-> <<>>, held |-> <<>>]

(* A head is extended by four fields once it needs one of them. *)
AnyTracedHead ==
    [generation : Nat, versions : Seq(AnyVersion), recent : Seq(Nat)] \cup
    [generation : Nat, versions : Seq(AnyVersion), recent : Seq(Nat),
     held   : Seq(Nat),     \* the ids in the real head, oldest first
     lastId : Nat,          \* a new version needs a higher id
     below  : Nat,          \* hidden versions have lower ids; 0 if the path was not imported
     gone   : SUBSET Nat]   \* lower ids that no hidden version has any more

IsExtended(h) == "held" \in DOMAIN h
Held(h) == IF IsExtended(h) THEN h.held ELSE Ids(h)
WithDefaults(h) ==
    IF IsExtended(h) THEN h
    ELSE h @@ [held |-> Ids(h), lastId |-> h.generation, below |-> 0, gone |-> {}]

Members(ids) == { ids[i] : i \in DOMAIN ids }
Greatest(ids) == CHOOSE id \in ids : \A other \in ids : other <= id
AboveAllIds == 2147483647

(* No id occurs twice, and the ids ascend.  Only the null version may be anywhere. *)
AreInOrder(ids) ==
    \A j \in DOMAIN ids : \A i \in 1..(j - 1) :
        ids[i] < ids[j] \/ (ids[j] = NullVersion /\ ids[i] # NullVersion)

-----------------------------------------------------------------------------
(* Hidden versions. *)

IsImported(h) == IsExtended(h) /\ h.below > 0
MayBeHidden(h, id) == IsExtended(h) /\ id < h.below /\ id \notin h.gone
HiddenAmong(ids, h) == SelectSeq(ids, LAMBDA id : MayBeHidden(h, id))

(* The origin supplies a version in three cases: the one to import, the hidden one that a *)
(* change names, or the hidden one that a delete uncovers.                                *)
Imports(change) == change.imports /\ Makes(change)
NamesHidden(change, h) == change.operation \in {"delete", "amend"} /\ MayBeHidden(h, change.version)
Uncovers(change, h) == change.operation = "delete" /\ Ids(h) = <<change.version>>

(* A hidden version that the real head holds is known to exist. *)
IsNamedVersion(supplied, id, h) ==
    IF supplied = <<>> THEN id \notin Members(Held(h)) ELSE supplied[1].id = id

IsPredecessor(supplied, h) ==
    LET loaded == HiddenAmong(Held(h), h)
        version == supplied[1]
    IN  IF supplied = <<>> THEN loaded = <<>>
        ELSE /\ MayBeHidden(h, version.id)
             /\ version.deleted = (version.etag = NoEtag)
             /\ AreInOrder(Append(loaded, version.id)) \/ loaded[Len(loaded)] = version.id

-----------------------------------------------------------------------------
NewId(change, h) == change.idBase + h.generation + 1
IsNewId(id, h) == IsExtended(h) => id > Greatest({h.lastId} \cup Members(h.held))

TracedOutcome(change, h) ==
    IF NamesHidden(change, h)
    THEN IF IsNamedVersion(change.supplied, change.version, h)
         THEN Outcome(change, [h EXCEPT !.versions = change.supplied \o @])
         ELSE "misses a held version"
    ELSE IF Outcome(change, h) # "applied" THEN Outcome(change, h)
    ELSE IF Imports(change)
    THEN IF h.versions = <<>> /\ change.supplied # <<>> THEN "applied" ELSE "is no valid import"
    ELSE IF Makes(change) /\ change.versioned /\ ~IsNewId(NewId(change, h), h) THEN "reuses an id"
    ELSE IF Uncovers(change, h) /\ ~IsPredecessor(change.supplied, h) THEN "has a wrong predecessor"
    ELSE "applied"

(* An import is a put or a mark that takes only its id from the origin. *)
TracedVersionsAfter(change, h) ==
    IF Imports(change) THEN <<[Made(change, h) EXCEPT !.id = change.supplied[1].id]>>
    ELSE IF Uncovers(change, h) /\ change.supplied # <<>> THEN <<change.supplied[1]>>
    ELSE VersionsAfter(change, [h EXCEPT !.generation = change.idBase + @])

(* Hidden versions are older than every version that has been current. *)
Extension(change, old, new) ==
    LET current == Current(new).id
        limit == IF Imports(change) THEN AboveAllIds ELSE IF new.versions = <<>> THEN 0 ELSE old.below
        below == IF current # NullVersion /\ current < limit THEN current ELSE limit
        deleted == IF change.operation = "delete" THEN {change.version} ELSE {}
    IN  [held   |-> Ids(new),
         lastId |-> Greatest({old.lastId, new.generation, current} \cup deleted),
         below  |-> below,
         gone   |-> { id \in old.gone \cup {current} \cup deleted : id < below }]

Written(change, h) ==
    LET new == [generation |-> h.generation + 1,
                versions   |-> TracedVersionsAfter(change, h),
                recent     |-> Remember(h.recent, change.write)]
    IN  IF IsExtended(h) \/ change.imports \/ change.idBase > 0
        THEN new @@ Extension(change, WithDefaults(h), new) ELSE new

(* Any change may load versions.  Only a read releases any, and never the current one. *)
HeldAfter(change, h, new) ==
    LET kept == IF change.operation = "read" THEN <<>> ELSE Held(h)
        wanted == HiddenAmong(change.held, new)
        staying == HiddenAmong(kept, new)
        isLoad == AreInOrder(wanted) /\ SelectSeq(wanted, LAMBDA id : id \in Members(kept)) = staying
        known == Members(change.held) \cup Members(kept) \cup {Current(new).id}
    IN  (IF isLoad THEN wanted ELSE staying) \o SelectSeq(Ids(new), LAMBDA id : id \in known)

TracedApply(change, h) ==
    LET new == IF TracedOutcome(change, h) = "applied" THEN Written(change, h) ELSE h
    IN  IF ~IsExtended(new) /\ change.held = Ids(new) THEN new
        ELSE [WithDefaults(new) EXCEPT !.held = HeldAfter(change, h, new)]
=============================================================================
