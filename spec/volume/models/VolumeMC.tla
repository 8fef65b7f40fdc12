------------------------------ MODULE VolumeMC ------------------------------
(***************************************************************************)
(* Volume with bounds, and its promises as clients would put them.  The    *)
(* volume is a clone whose sectors all hold 1.  Writes store 2, 3, ..., so *)
(* that a greater value is a newer one.                                    *)
(***************************************************************************)
EXTENDS Volume

CONSTANTS EpochsMax, ValueMax, RecordsMax, Slots

VARIABLES
    value,      \* the last value that was written
    promised,   \* [Sector -> the newest value that was flushed or read]
    required,   \* the oldest values that the request in progress may return
    seen        \* what the last step returned to a client

ghosts == <<value, promised, required, seen>>

Origin == [s \in Sector |-> 1]
Newest(a, b) == [s \in Sector |-> Max({a[s], b[s]})]
Only(S, image) == [s \in Sector |-> IF s \in S THEN image[s] ELSE Keep]

(* The disk with every write that this gateway has answered.               *)
Written(g) == Over(Over(ImageAt(gateway[g].seq), gateway[g].sending.changes), gateway[g].dirty)

(* The disk after n records, had no record ever been trimmed.              *)
Instant(n) == Replayed(Origin, 1..n)

IsNearlyFull(g) == gateway[g].seq - gateway[g].base >= Slots - 1

Internal ==
    \/ Create(Origin, Slots)
    \/ epoch < EpochsMax /\ Claim(epoch + 1)
    \/ \E g \in DOMAIN gateway :
           \/ Load(g, Len(journal)) \/ Land(g) \/ Acknowledge(g)
           \/ /\ gateway[g].seq < RecordsMax
              /\ Send(g) \/ (IsNearlyFull(g) /\ StoreMap(g, gateway[g].seq))

ClientWrites ==
    /\ value < ValueMax
    /\ \E g \in DOMAIN gateway, s \in Sector : Write(g, [NoChanges EXCEPT ![s] = value + 1])
    /\ value' = value + 1
    /\ UNCHANGED <<promised, required, seen>>

(* A read at the writer must show all acknowledged writes.  A reader    *)
(* beside the writer may have seen a record that the writer has not had *)
(* acknowledged yet; but then the writer has answered its writes, too.  *)
ClientAsks ==
    /\ \/ BeginRead(1) /\ required' = promised
       \/ \E g \in DOMAIN gateway, S \in (SUBSET Sector) \ {{}} :
              Begin(1, g, S) /\ required' = Only(S, Newest(promised, Written(g)))
    /\ request'[1].admitted   \* the others fail, which changes nothing
    /\ UNCHANGED <<value, promised, seen>>

ClientGetsResponse ==
    /\ request # <<>>
    /\ \E n \in DOMAIN journal :
           \/ Respond(1, n, NoChanges) /\ seen' = NoChanges /\ required' = NoChanges
           \/ \E image \in [Touched(required) -> 0..value] :
                  /\ Respond(1, n, Only(Touched(required), image))
                  /\ seen' = Only(Touched(required), image) /\ required' = required
    /\ promised' = Newest(promised, Newest(required, seen'))
    /\ UNCHANGED value

(* A response is kept for one state, in which the invariants check it. *)
Forget == seen' = NoChanges /\ required' = NoChanges /\ UNCHANGED <<vars, value, promised>>

Next == IF seen # NoChanges THEN Forget
        ELSE (Internal /\ UNCHANGED ghosts) \/ ClientWrites \/ ClientAsks \/ ClientGetsResponse

Spec == /\ Init /\ value = 1 /\ promised = Origin /\ required = NoChanges /\ seen = NoChanges
        /\ [][Next]_<<vars, ghosts>>

-----------------------------------------------------------------------------
Last == Len(journal)

StartsAsOrigin == Last > 0 => ImageAt(1) = Origin
OneWriter == \A n \in 2..Last : journal[n - 1].epoch <= journal[n].epoch
MapIsStored == Last > 0 => journal[Last].map \in maps
RecoversAll == Last > 0 => ImageAt(Last) = Instant(Last)
Durable == Last > 0 => \A s \in Sector : ImageAt(Last)[s] >= promised[s]
Fresh == \A s \in Touched(seen) : seen[s] >= required[s]
Atomic == seen # NoChanges => \E n \in 1..Last : seen = Only(Touched(seen), Instant(n))

THEOREM EachCloneStartsAsItsSnapshot == Spec => []StartsAsOrigin
THEOREM FormerWritersAreFenced == Spec => []OneWriter
THEOREM CheckpointsNameOnlyWhatIsStored == Spec => []MapIsStored
THEOREM TrimmingTheJournalLosesNothing == Spec => []RecoversAll
THEOREM WhatWasFlushedOrReadSurvives == Spec => []Durable
THEOREM ReadsNeverGoBack == Spec => []Fresh
THEOREM SnapshotsAndReadsAreOfOneInstant == Spec => []Atomic
=============================================================================
