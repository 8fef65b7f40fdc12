---------------------------- MODULE TracedHeadsMC ---------------------------
(***************************************************************************)
(* One head under every sequence of a few changes of TracedHeads.  There   *)
(* are two kinds of behaviours.                                            *)
(*                                                                         *)
(* In the first kind, the origin is truthful: an import finds any history  *)
(* there, and the origin supplies versions from that history.  Beside the  *)
(* head runs `whole`, a head of Heads that has the hidden versions as      *)
(* well, and is changed by Heads' own Apply.  The two must agree, after    *)
(* the ids of `whole` are mapped by RealId.                                *)
(*                                                                         *)
(* In the second kind, a change has any id base, any supplied version and  *)
(* any held ids, as in a forged trace.  The head must stay well-formed,    *)
(* and each step must still do what its request asks for.                  *)
(***************************************************************************)
EXTENDS TracedHeads

CONSTANT GenerationMax

VARIABLES
    h,            \* the head of TracedHeads
    isTruthful,   \* the kind of this behaviour
    whole,        \* the head of Heads; the origin's version with the id i has the id -i here
    isAsAsked     \* the last step had the right outcome and effect

vars == <<h, isTruthful, whole, isAsAsked>>

Base == 2
OriginId == 0..Base
Object(id) == [id |-> id, deleted |-> FALSE, etag |-> 1]
Marker(id) == [id |-> id, deleted |-> TRUE, etag |-> NoEtag]
IdLists == UNION { [1..n -> OriginId] : n \in 0..2 }

Request(operation) == Traced(Plain(operation, h.generation + 1, 2))
IfMatch(change) == [change EXCEPT !.condition = "etag_is", !.wantedEtag = 1]
Adding(operation, base) == [Request(operation) EXCEPT !.versioned = TRUE, !.idBase = base]
Naming(operation) == { [Request(operation) EXCEPT !.version = id] : id \in 0..(Base + 2) }
Import(operation) == [Request(operation) EXCEPT !.imports = TRUE]
Retry == [Request("delete") EXCEPT !.write = 1]

Writes ==
    { Request("put"), IfMatch(Request("put")), Adding("put", Base), Adding("mark", Base), Retry }
        \cup Naming("amend") \cup Naming("delete") \cup { IfMatch(each) : each \in Naming("delete") }

Init == h = NoHead /\ whole = NoHead /\ isTruthful \in BOOLEAN /\ isAsAsked = TRUE

-----------------------------------------------------------------------------
(* A truthful origin. *)

RealId(id) == IF id > 0 THEN Base + id ELSE -id
WholeId(id) == IF id > Base THEN id - Base ELSE -id
Mapped(versions, Id(_)) == [i \in DOMAIN versions |-> [versions[i] EXCEPT !.id = Id(@)]]

AllVersions == Mapped(whole.versions, RealId)
Hidden == SubSeq(AllVersions, 1, Len(AllVersions) - Len(h.versions))

Truth(request) ==
    IF Has(h, request.version) /\ Hidden # <<>> THEN <<Hidden[Len(Hidden)]>>
    ELSE SelectSeq(Hidden, LAMBDA version : version.id = request.version)

TruthfulChange(request) ==
    LET change == [request EXCEPT !.supplied = Truth(request)]
        plain == [request EXCEPT !.version = WholeId(@)]
    IN  /\ h' = TracedApply(change, h)
        /\ whole' = Apply(plain, whole)
        /\ isAsAsked' = (TracedOutcome(change, h) = Outcome(plain, whole))

(* For Heads, an import is a put after which the older versions are there as well. *)
TruthfulImport(older, id) ==
    LET change == [Import("put") EXCEPT !.supplied = <<Object(id)>>]
        history == [i \in DOMAIN older |-> IF older[i] = 1 THEN Marker(1) ELSE Object(older[i])]
    IN  /\ whole.versions = <<>> /\ AreInOrder(Append(older, id))
        /\ h' = TracedApply(change, h)
        /\ whole' = [Apply(change, whole) EXCEPT
                        !.versions = Mapped(Append(history, [@[1] EXCEPT !.id = id]), WholeId)]
        /\ isAsAsked' = (TracedOutcome(change, h) = "applied")

LoadAll == [Request("read") EXCEPT !.held = [i \in DOMAIN AllVersions |-> AllVersions[i].id]]

TruthfulNext ==
    \/ \E request \in Writes \cup {Request("read"), LoadAll} : TruthfulChange(request)
    \/ \E older \in IdLists, id \in OriginId : TruthfulImport(older, id)

-----------------------------------------------------------------------------
(* Any inputs. *)

AnySupplied ==
    {<<>>, <<Marker(1)>>, <<[Marker(1) EXCEPT !.etag = 1]>>} \cup { <<Object(id)>> : id \in OriginId }

HasEffect(change, new) ==
    LET removed == IF change.operation = "delete" THEN {change.version}
                   ELSE IF Makes(change) /\ ~change.versioned THEN {NullVersion} ELSE {}
    IN  /\ new.generation = h.generation + 1 /\ LastWrite(new) = change.write
        /\ change.operation = "put" => ~Deleted(new) /\ Etag(new) = change.etag
        /\ change.operation = "mark" => Deleted(new) /\ new.versions # <<>>
        /\ change.operation = "delete" => ~Has(new, change.version) /\ ~MayBeHidden(new, change.version)
        /\ \A version \in Members(h.versions) : version.id \in removed \/ version \in Members(new.versions)
        /\ Members(Held(h)) \ removed \subseteq Members(Held(new))

HasNoEffect(new) == \A field \in DOMAIN NoHead : new[field] = h[field]

AnyChange(change) ==
    /\ h' = TracedApply(change, h)
    /\ isAsAsked' = IF TracedOutcome(change, h) = "applied" THEN HasEffect(change, h') ELSE HasNoEffect(h')
    /\ UNCHANGED whole

AnyNext ==
    \/ \E request \in Writes \cup {Import("put"), Import("mark"), Adding("put", 0), Adding("put", 1)} :
           \E supplied \in AnySupplied : AnyChange([request EXCEPT !.supplied = supplied])
    \/ \E request \in {Request("read"), Request("put"), Request("delete"), Adding("put", Base)} :
           \E held \in IdLists : AnyChange([request EXCEPT !.held = held])

Next ==
    /\ h.generation < GenerationMax
    /\ IF isTruthful THEN TruthfulNext ELSE AnyNext
    /\ UNCHANGED isTruthful

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
AgreesWithHeads ==
    isTruthful =>
        /\ isAsAsked
        /\ h.generation = whole.generation /\ h.recent = whole.recent
        /\ Hidden \o h.versions = AllVersions
        /\ h.versions = <<>> => Hidden = <<>>
        /\ \A version \in Members(Hidden) : MayBeHidden(h, version.id)

ChangesDoWhatTheyAsk == ~isTruthful => isAsAsked

(* Whichever version the origin supplies later, it fits in before the known ones. *)
IdsAreUnique ==
    /\ AreInOrder(Ids(h)) /\ AreInOrder(Held(h))
    /\ \A id \in OriginId : MayBeHidden(h, id) => AreInOrder(<<id>> \o Ids(h))

HeadIsWellFormed ==
    /\ h \in AnyTracedHead
    /\ \A version \in Members(h.versions) : version.deleted = (version.etag = NoEtag)
    /\ \A id \in Members(Held(h)) : Has(h, id) \/ MayBeHidden(h, id)
    /\ IF Held(h) = <<>> THEN h.versions = <<>> ELSE Held(h)[Len(Held(h))] = Current(h).id

THEOREM ImportedVersionsBehaveLikeAnyOthers == Spec => []AgreesWithHeads

THEOREM NoInputOfAReplayCorruptsAHead ==
    Spec => [](ChangesDoWhatTheyAsk /\ IdsAreUnique /\ HeadIsWellFormed)
=============================================================================
