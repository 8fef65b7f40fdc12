-------------------------------- MODULE Heads --------------------------------
(***************************************************************************)
(* A path's head, and what an operation makes of it.  There is no state    *)
(* here: Register agrees on a head, and this is the function that it       *)
(* applies.  The code is impl/protocol/change.py.                          *)
(*                                                                         *)
(* A head has the path's versions, oldest first; the last one is the       *)
(* current one.  A version is named by the generation that made it, or is  *)
(* the one null version, which the next write that makes no version of its *)
(* own replaces.  So a path whose writes never make any has one version at *)
(* most, and deleting it leaves a tombstone: a head without versions.  A   *)
(* version may be a delete marker, which says that the path is deleted and *)
(* keeps what was there before.                                            *)
(*                                                                         *)
(* Of the content and the metadata of a version there is only the etag:    *)
(* conditions see nothing else.                                            *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANT RecentMax     \* how many write ids a head remembers

ASSUME HeadsRememberWrites == RecentMax \in Nat \ {0}

NoEtag == 0
NoWrite == 0
NullVersion == 0
NoHead == [generation |-> 0, versions |-> <<>>, recent |-> <<>>]
NoVersion == [id |-> NullVersion, deleted |-> TRUE, etag |-> NoEtag]

AnyVersion == [id : Nat, deleted : BOOLEAN, etag : Nat]
AnyHead == [generation : Nat, versions : Seq(AnyVersion), recent : Seq(Nat)]

LastWrite(h) == IF h.recent = <<>> THEN NoWrite ELSE h.recent[Len(h.recent)]

Current(h) == IF h.versions = <<>> THEN NoVersion ELSE h.versions[Len(h.versions)]
Ids(h) == [i \in 1..Len(h.versions) |-> h.versions[i].id]
Has(h, id) == \E i \in 1..Len(h.versions) : h.versions[i].id = id
Named(h, id) ==
    IF Has(h, id)
    THEN h.versions[CHOOSE i \in 1..Len(h.versions) : h.versions[i].id = id]
    ELSE NoVersion
Without(versions, id) == LET IsOther(version) == version.id # id IN SelectSeq(versions, IsOther)

(* A head that no write made: the path was never        *)
(* written, or only its number of generations is known. *)
IsVacant(h) == h.versions = <<>> /\ h.recent = <<>>

(* What a read returns of the head: its etag, and whether the path is deleted. *)
Etag(h) == Current(h).etag
Deleted(h) == h.generation > 0 /\ Current(h).deleted

(* What a client may ask for.  A put, and a mark (which adds a delete marker), make a        *)
(* version of their own if `versioned`, else the null version.  A delete removes the version *)
(* that it names.  An amend changes the metadata of the version that it names, but not its   *)
(* body.  Models replace this set by a few changes.                                          *)
Change ==
    [operation        : {"put", "mark", "delete", "amend", "read"},
     condition        : {"none", "absent", "exists", "etag_is", "etag_is_not", "generation_is"},
     wantedEtag       : Nat,
     wantedGeneration : Nat,
     write            : Nat,
     etag             : Nat,
     versioned        : BOOLEAN,
     version          : Nat]

(* A change without a condition, of the null version. *)
Plain(operation, write, etag) ==
    [operation |-> operation, condition |-> "none", wantedEtag |-> NoEtag, wantedGeneration |-> 0,
     write |-> write, etag |-> etag, versioned |-> FALSE, version |-> NullVersion]

Makes(change) == change.operation \in {"put", "mark"}

(* The version that a precondition applies to. *)
About(change, h) ==
    IF change.operation \in {"delete", "amend"} THEN Named(h, change.version) ELSE Current(h)

Holds(change, h) ==
    LET version == About(change, h) IN
    CASE change.condition = "none"          -> TRUE
      [] change.condition = "absent"        -> version.deleted
      [] change.condition = "exists"        -> ~version.deleted
      [] change.condition = "etag_is"       -> ~version.deleted /\ version.etag = change.wantedEtag
      [] change.condition = "etag_is_not"   -> version.deleted \/ version.etag # change.wantedEtag
      [] change.condition = "generation_is" ->
             change.wantedGeneration = IF IsVacant(h) THEN 0 ELSE h.generation

Recorded(write, h) == write # NoWrite /\ \E i \in 1..Len(h.recent) : h.recent[i] = write

(* Idempotency comes before the precondition: a retry of a conditional write must find its own *)
(* success.                                                                                    *)
Outcome(change, h) ==
    IF change.operation = "read" THEN "unchanged"
    ELSE IF Recorded(change.write, h) THEN "replayed"
    ELSE IF ~Holds(change, h) THEN "refused"
    ELSE IF ~Makes(change) /\ ~Has(h, change.version) THEN "unchanged"
    ELSE "applied"

Remember(recent, write) ==
    LET longer == Append(recent, write)
    IN  IF Len(longer) > RecentMax THEN Tail(longer) ELSE longer

(* The version that a put or a mark makes of a head. *)
Made(change, h) ==
    [id      |-> IF change.versioned THEN h.generation + 1 ELSE NullVersion,
     deleted |-> change.operation = "mark",
     etag    |-> IF change.operation = "mark" THEN NoEtag ELSE change.etag]

VersionsAfter(change, h) ==
    CASE change.operation = "amend"         -> h.versions
      [] change.operation = "delete"        -> Without(h.versions, change.version)
      [] Makes(change) /\ change.versioned  -> Append(h.versions, Made(change, h))
      [] Makes(change) /\ ~change.versioned ->
             Append(Without(h.versions, NullVersion), Made(change, h))

(* If the change is not applied, the head is proposed *)
(* again unchanged: that makes the answer final.      *)
Apply(change, h) ==
    IF Outcome(change, h) # "applied" THEN h
    ELSE [generation |-> h.generation + 1,
          versions   |-> VersionsAfter(change, h),
          recent     |-> Remember(h.recent, change.write)]
=============================================================================
