---------------------------- MODULE ChangesProof ----------------------------
(***************************************************************************)
(* The assumption ApplyKeepsContents of ContentsProof holds for the        *)
(* function of Heads, and for the one that replays use in its place.  This *)
(* module does not extend ContentsProof, so it cannot use the assumption   *)
(* itself.                                                                 *)
(***************************************************************************)
EXTENDS ApplyProof, RegisterContents

USE DEF NullVersion, NoEtag

(* What the changes of Heads and of TracedHeads have in common. *)
IsChange(change) ==
    /\ change.operation \in {"put", "mark", "delete", "amend", "read"}
    /\ change.etag \in Nat /\ change.versioned \in BOOLEAN

PlainVersion(etag) == [id |-> NullVersion, deleted |-> FALSE, etag |-> etag]

IsUnversioned(versions) == versions = <<>> \/ (Len(versions) = 1 /\ versions[1].id = NullVersion)

LEMMA Removing ==
    ASSUME NEW versions \in Seq(AnyVersion)
    PROVE  /\ \A id : Without(versions, id) \in Seq(AnyVersion)
           /\ IsUnversioned(versions) => Without(versions, NullVersion) = <<>>
<1>1. \A id : Without(versions, id) \in Seq(AnyVersion) BY DEF Without
<1>2. Without(<<>>, NullVersion) = <<>> BY DEF Without
<1>3. \A version \in AnyVersion : version.id = NullVersion => Without(Append(<<>>, version), NullVersion) = <<>>
  BY DEF Without
<1>4. Len(versions) = 1 => versions[1] \in AnyVersion /\ versions = Append(<<>>, versions[1]) OBVIOUS
<1> QED BY <1>1, <1>2, <1>3, <1>4 DEF IsUnversioned

LEMMA Singleton == \A x : Append(<<>>, x) = <<x>>
<1> TAKE x
<1>1. <<>> \in Seq({x}) OBVIOUS
<1>2. Append(<<>>, x) \in Seq({x}) /\ Len(Append(<<>>, x)) = 1 /\ Append(<<>>, x)[1] = x BY <1>1
<1>3. <<x>> \in Seq({x}) OBVIOUS
<1> QED BY <1>2, <1>3

LEMMA Appending ==
    ASSUME NEW S, NEW line \in Seq(S), NEW change
    PROVE  LET longer == Append(line, change) IN
           /\ Len(line) \in Nat /\ Len(longer) = Len(line) + 1 /\ longer[Len(line) + 1] = change
           /\ \A i \in 1..Len(line) : longer[i] = line[i]
<1>1. line \in Seq(S \cup {change}) OBVIOUS
<1> QED BY <1>1

(* A head decides a condition as LinearRegister does after the same writes. *)
THEOREM ConditionsAgree ==
    ASSUME NEW S, NEW line \in Seq(S), NEW h, Reflects(h, line), ArePlain(line), NEW change, IsPlain(change)
    PROVE  Holds(change, h) <=> Linear!FindsWhatItRequires(Append(line, change), Len(line) + 1)
<1> DEFINE longer == Append(line, change)
           n == Len(line)
<1>1. About(change, h) = IF EndsWithPut(line) THEN PlainVersion(LastEtag(line)) ELSE NoVersion
  <2>1. CASE h.versions = <<>> /\ ~EndsWithPut(line) BY <2>1 DEF About, Named, Has, Current
  <2>2. CASE h.versions = <<PlainVersion(LastEtag(line))>> /\ EndsWithPut(line)
    <3>1. Len(h.versions) = 1 /\ h.versions[1] = PlainVersion(LastEtag(line)) /\ h.versions[1].id = change.version
      BY <2>2 DEF PlainVersion, IsPlain
    <3>2. Named(h, change.version) = h.versions[1] BY <3>1 DEF Named, Has
    <3> QED BY <2>2, <3>1, <3>2 DEF About, Current
  <2> QED BY <2>1, <2>2 DEF Reflects, PlainVersion
<1>2. /\ longer[n + 1] = change /\ (n + 1) - 1 = n
      /\ Linear!IsThere(longer, n) <=> EndsWithPut(line)
      /\ EndsWithPut(line) => longer[n].etag = LastEtag(line)
  BY Appending DEF EndsWithPut, LastEtag, Linear!IsThere
<1> HIDE DEF longer, n
<1>3. Holds(change, h) <=> Linear!FindsWhatItRequires(longer, n + 1)
  BY <1>1, <1>2 DEF Holds, Linear!FindsWhatItRequires, IsPlain, PlainVersion, NoVersion
<1> QED BY <1>3 DEF longer, n

(* What Apply and TracedApply both do to the versions of a head when they apply a change. *)
Executes(change, h, new) ==
    /\ "versions" \in DOMAIN new /\ new.versions \in Seq(AnyVersion)
    /\ change.operation = "put" => ~Current(new).deleted /\ Etag(new) = change.etag
    /\ IsPlain(change) /\ HidesNothing(h) /\ IsUnversioned(h.versions) =>
           /\ Holds(change, h) /\ HidesNothing(new)
           /\ new.versions = IF change.operation = "put" THEN <<PlainVersion(change.etag)>> ELSE <<>>

LEMMA Executing ==
    ASSUME NEW S, NEW line \in Seq(S), NEW h, Reflects(h, line), NEW change, NEW new, Executes(change, h, new)
    PROVE  Reflects(new, Append(line, change))
<1> DEFINE longer == Append(line, change)
<1>1. /\ Len(line) \in Nat /\ Len(longer) = Len(line) + 1 /\ longer[Len(line) + 1] = change
      /\ \A i \in 1..Len(line) : longer[i] = line[i]
  BY Appending
<1>2. ArePlain(line) /\ IsPlain(change) => (Holds(change, h) <=> Linear!FindsWhatItRequires(longer, Len(line) + 1))
  BY ConditionsAgree
<1> SUFFICES Reflects(new, longer) OBVIOUS
<1> HIDE DEF longer
<1>3. (EndsWithPut(longer) <=> change.operation = "put") /\ LastEtag(longer) = change.etag
  BY <1>1 DEF EndsWithPut, LastEtag, Linear!IsThere
<1>4. ArePlain(longer) => ArePlain(line) /\ IsPlain(change) BY <1>1 DEF ArePlain
<1>5. ASSUME ArePlain(line), NEW i \in 1..Len(line) PROVE Linear!FindsWhatItRequires(longer, i)
  <2>1. Linear!FindsWhatItRequires(line, i) /\ IsPlain(line[i]) BY <1>5 DEF Reflects, ArePlain
  <2>2. longer[i] = line[i] /\ (i - 1 > 0 => longer[i - 1] = line[i - 1]) BY <1>1
  <2> QED BY <2>1, <2>2 DEF Linear!FindsWhatItRequires, Linear!IsThere, IsPlain
<1>6. ArePlain(line) => HidesNothing(h) /\ IsUnversioned(h.versions) BY DEF Reflects, IsUnversioned
<1>7. ArePlain(longer) => \A i \in 1..Len(longer) : Linear!FindsWhatItRequires(longer, i)
  BY <1>1, <1>2, <1>4, <1>5, <1>6 DEF Executes
<1> QED BY <1>3, <1>4, <1>6, <1>7 DEF Reflects, Executes, PlainVersion

(* The versions that Executes asks for. *)
AreVersionsAfter(change, old, new) ==
    /\ new \in Seq(AnyVersion)
    /\ change.operation = "put" => new # <<>> /\ ~new[Len(new)].deleted /\ new[Len(new)].etag = change.etag
    /\ IsPlain(change) /\ IsUnversioned(old) =>
           new = IF change.operation = "put" THEN <<PlainVersion(change.etag)>> ELSE <<>>

LEMMA Making ==
    ASSUME NEW change, IsChange(change), NEW h, h.generation \in Nat
    PROVE  /\ Made(change, h) \in AnyVersion
           /\ change.operation = "put" => ~Made(change, h).deleted /\ Made(change, h).etag = change.etag
           /\ change.operation = "put" /\ ~change.versioned => Made(change, h) = PlainVersion(change.etag)
BY DEF Made, AnyVersion, IsChange, PlainVersion

LEMMA NewVersions ==
    ASSUME NEW change, IsChange(change), change.operation # "read",
           NEW h, h.generation \in Nat, h.versions \in Seq(AnyVersion)
    PROVE  AreVersionsAfter(change, h.versions, VersionsAfter(change, h))
<1> DEFINE new == VersionsAfter(change, h)
<1>1. CASE change.operation = "amend" /\ new = h.versions BY <1>1 DEF AreVersionsAfter, IsPlain
<1>2. CASE change.operation = "delete" /\ new = Without(h.versions, change.version)
  BY <1>2, Removing DEF AreVersionsAfter, IsPlain
<1>3. CASE change.versioned /\ new = Append(h.versions, Made(change, h)) BY <1>3, Making DEF AreVersionsAfter, IsPlain
<1>4. CASE Makes(change) /\ new = Append(Without(h.versions, NullVersion), Made(change, h))
  BY <1>4, Singleton, Removing, Making DEF AreVersionsAfter, IsPlain, Makes
<1> QED BY <1>1, <1>2, <1>3, <1>4 DEF VersionsAfter, Makes, IsChange

LEMMA Applying == \A change, h : Outcome(change, h) = "applied" => Holds(change, h) /\ change.operation # "read"
BY DEF Outcome

THEOREM PlainChangesKeepContents ==
    \A change \in Change, line \in Seq(Change \cup {Gap}) : \A h :
        IsHead(h) /\ Reflects(h, line) => Reflects(Apply(change, h), Extended(line, change, h))
<1> SUFFICES ASSUME NEW change \in Change, NEW line \in Seq(Change \cup {Gap}), NEW h, IsHead(h), Reflects(h, line),
                    Outcome(change, h) = "applied"
             PROVE  Reflects(Apply(change, h), Append(line, change))
  BY DEF Apply, Extended
<1>1. IsChange(change) BY Zenon DEF Change, IsChange
<1>2. AreVersionsAfter(change, h.versions, VersionsAfter(change, h)) BY <1>1, Applying, NewVersions DEF IsHead, Reflects
<1>3. /\ "versions" \in DOMAIN Apply(change, h) /\ Apply(change, h).versions = VersionsAfter(change, h)
      /\ HidesNothing(Apply(change, h))
  BY DEF Apply, HidesNothing, IsExtended
<1>4. Executes(change, h, Apply(change, h)) BY <1>2, <1>3, Applying DEF Executes, AreVersionsAfter, Current, Etag
<1> QED BY <1>4, Executing

-----------------------------------------------------------------------------
(* The heads of replays. *)

(* A plain change is refused only if its condition fails, so ConditionsAgree covers refusals. *)
THEOREM RefusalsAreJustified ==
    ASSUME NEW change, IsPlain(change), NEW h, HidesNothing(h),
           Outcome(change, h) = "refused" \/ TracedOutcome(change, h) = "refused"
    PROVE  ~Holds(change, h)
<1>1. ~NamesHidden(change, h) BY DEF NamesHidden, MayBeHidden, HidesNothing, IsPlain
<1>2. Outcome(change, h) = "refused" BY <1>1 DEF TracedOutcome
<1> QED BY <1>2 DEF Outcome

(* Head `new` differs from h in nothing that Reflects looks at. *)
IsLike(new, h) == "versions" \in DOMAIN new /\ new.versions = h.versions /\ (HidesNothing(h) => HidesNothing(new))

LEMMA Defaults == \A h : "versions" \in DOMAIN h => IsLike(WithDefaults(h), h)
BY DEF WithDefaults, IsLike, HidesNothing, IsExtended, @@

LEMMA Holding ==
    ASSUME NEW change, NEW h, NEW new, "versions" \in DOMAIN new,
           new = IF TracedOutcome(change, h) = "applied" THEN Written(change, h) ELSE h
    PROVE  IsLike(TracedApply(change, h), new)
<1>1. \A f, held : "versions" \in DOMAIN f => IsLike([f EXCEPT !.held = held], f)
  BY DEF IsLike, HidesNothing, IsExtended
<1> QED BY <1>1, Defaults DEF TracedApply, IsLike

LEMMA Writing ==
    ASSUME NEW change, NEW h
    PROVE  /\ "versions" \in DOMAIN Written(change, h) /\ Written(change, h).versions = TracedVersionsAfter(change, h)
           /\ HidesNothing(h) /\ ~Imports(change) /\ TracedVersionsAfter(change, h) \in Seq(AnyVersion) =>
                  HidesNothing(Written(change, h))
<1> DEFINE new == [generation |-> h.generation + 1, versions |-> TracedVersionsAfter(change, h),
                   recent |-> Remember(h.recent, change.write)]
           more == Extension(change, WithDefaults(h), new)
<1>1. Written(change, h) = new \/ Written(change, h) = new @@ more BY DEF Written
<1>2. DOMAIN new = {"generation", "versions", "recent"} /\ new.versions = TracedVersionsAfter(change, h) OBVIOUS
<1> HIDE DEF new
<1>3. HidesNothing(h) => WithDefaults(h).below = 0 BY DEF WithDefaults, HidesNothing, IsExtended, @@
<1>4. new.versions \in Seq(AnyVersion) => Current(new).id \in Nat BY DEF Current, NoVersion, AnyVersion
<1>5. /\ "below" \in DOMAIN more
      /\ WithDefaults(h).below = 0 /\ ~Imports(change) /\ Current(new).id \in Nat => more.below = 0
  BY DEF Extension
<1> HIDE DEF more
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5 DEF HidesNothing, IsExtended, @@

LEMMA TracedExecuting ==
    ASSUME NEW change \in TracedChange, NEW h, IsHead(h), "versions" \in DOMAIN h, h.versions \in Seq(AnyVersion),
           TracedOutcome(change, h) = "applied"
    PROVE  Executes(change, h, Written(change, h))
<1> DEFINE new == TracedVersionsAfter(change, h)
           based == [h EXCEPT !.generation = change.idBase + @]
<1>1. /\ IsChange(change) /\ change.idBase \in Nat /\ change.version \in Nat /\ change.supplied \in Seq(AnyVersion)
      /\ "imports" \in DOMAIN change
  BY Zenon DEF TracedChange, IsChange
<1>2. change.supplied # <<>> => change.supplied[1] \in AnyVersion /\ change.supplied[1].id \in Nat
  BY <1>1 DEF AnyVersion
<1>3. HidesNothing(h) => \A id \in Nat : ~MayBeHidden(h, id) BY DEF HidesNothing, MayBeHidden
<1>4. /\ change.operation # "read" /\ (~NamesHidden(change, h) => Holds(change, h))
      /\ Imports(change) => change.supplied # <<>>
      /\ Uncovers(change, h) /\ ~NamesHidden(change, h) => IsPredecessor(change.supplied, h)
  BY Applying DEF TracedOutcome, NamesHidden, Imports, Makes, Uncovers
<1>5. IsPlain(change) /\ HidesNothing(h) =>
          Holds(change, h) /\ ~Imports(change) /\ ~(Uncovers(change, h) /\ change.supplied # <<>>)
  BY <1>1, <1>2, <1>3, <1>4 DEF IsPlain, NamesHidden, Imports, IsPredecessor
<1> USE Writing DEF Executes, Current, Etag
<1>6. CASE Imports(change)
  <2> DEFINE made == [Made(change, h) EXCEPT !.id = change.supplied[1].id]
  <2>1. made \in AnyVersion /\ (change.operation = "put" => ~made.deleted /\ made.etag = change.etag)
    BY <1>1, <1>2, <1>4, <1>6, Making DEF AnyVersion, IsHead
  <2>2. new = <<made>> BY <1>6 DEF TracedVersionsAfter
  <2> HIDE DEF made
  <2> QED BY <1>5, <1>6, <2>1, <2>2
<1>7. CASE ~Imports(change) /\ Uncovers(change, h) /\ change.supplied # <<>>
  <2>1. new = <<change.supplied[1]>> /\ change.operation = "delete" BY <1>7 DEF TracedVersionsAfter, Uncovers
  <2> QED BY <1>2, <1>5, <1>7, <2>1
<1>8. CASE ~Imports(change) /\ ~(Uncovers(change, h) /\ change.supplied # <<>>)
  <2>1. new = VersionsAfter(change, based) BY <1>8 DEF TracedVersionsAfter
  <2>2. based.generation \in Nat /\ based.versions = h.versions BY <1>1 DEF IsHead
  <2> HIDE DEF based
  <2>3. AreVersionsAfter(change, h.versions, new) BY <1>1, <1>4, <2>1, <2>2, NewVersions
  <2> QED BY <1>5, <2>3 DEF AreVersionsAfter
<1> QED BY <1>6, <1>7, <1>8

THEOREM TracedChangesKeepContents ==
    \A change \in TracedChange, line \in Seq(TracedChange \cup {Gap}) : \A h :
        IsHead(h) /\ Reflects(h, line) => Reflects(TracedApply(change, h), TracedExtended(line, change, h))
<1> SUFFICES ASSUME NEW change \in TracedChange, NEW line \in Seq(TracedChange \cup {Gap}), NEW h,
                    IsHead(h), Reflects(h, line)
             PROVE  Reflects(TracedApply(change, h), TracedExtended(line, change, h))
  OBVIOUS
<1> DEFINE new == IF TracedOutcome(change, h) = "applied" THEN Written(change, h) ELSE h
<1>1. "versions" \in DOMAIN h /\ h.versions \in Seq(AnyVersion) BY DEF Reflects
<1>2. Reflects(new, TracedExtended(line, change, h)) BY <1>1, TracedExecuting, Executing DEF TracedExtended
<1>3. IsLike(TracedApply(change, h), new) BY <1>1, Writing, Holding
<1> HIDE DEF new
<1> QED BY <1>2, <1>3 DEF Reflects, IsLike, Current, Etag
=============================================================================
