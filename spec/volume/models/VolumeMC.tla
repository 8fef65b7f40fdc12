------------------------------ MODULE VolumeMC ------------------------------
(***************************************************************************)
(* Next of Volume with all small arguments, and its promises as clients    *)
(* would put them.                                                         *)
(*                                                                         *)
(* No guard depends on what the values mean.  The search is therefore      *)
(* limited to a volume that starts with zeros, and to writes that store 1, *)
(* 2, ..., so that a greater value is a newer one.                         *)
(***************************************************************************)
EXTENDS Volume

CONSTANT RecordsMax

VARIABLES
    value,      \* the greatest value that was written
    promised,   \* [Sector -> the newest value that was flushed or read]
    required    \* [request in progress -> the oldest values that it may return]

Zeros == [s \in Sector |-> 0]
Newest(images) == [s \in Sector |-> Max({image[s] : image \in images})]
Only(S, image) == [s \in Sector |-> IF s \in S THEN image[s] ELSE Keep]

(* The disk with every write that this gateway has answered.               *)
Written(g) == Over(Over(ImageAt(gateway[g].seq), gateway[g].sending.changes), gateway[g].dirty)

(* The disk after n records, had no record ever been trimmed.              *)
Instant(n) == Replayed(journal[1].map, 1..n)

Responses(r) == {values \in Changes : \E n \in DOMAIN journal : MayRespond(r, n, values)}

(* A request at a gateway must also reflect all writes that the gateway    *)
(* has answered.                                                           *)
RequiredAt(g) == IF g = 0 THEN promised ELSE Newest({promised, Written(g)})

(* A response leaves no values in the state.  So it counts as having       *)
(* returned all that it could, which only promises more.                   *)
PromisedBy(r) == Responses(r) \cup {Only(request[r].sectors, required[r])}

History ==
    /\ value' = Max({value} \cup {gateway'[g].dirty[s] : g \in DOMAIN gateway, s \in Sector})
    /\ required' = [r \in DOMAIN request' |-> IF r \in DOMAIN request THEN required[r] ELSE RequiredAt(request'[r].at)]
    /\ promised' = Newest({promised} \cup UNION {PromisedBy(r) : r \in DOMAIN request \ DOMAIN request'})

MCSpec == /\ Init /\ value = 0 /\ promised = Zeros /\ required = <<>>
          /\ [][Next /\ History]_<<vars, value, promised, required>>

Bounded == Last <= RecordsMax /\ (Last > 0 => journal[1].map = Zeros)

ValuesRise == \A g \in DOMAIN gateway, s \in Sector : gateway'[g].dirty[s] \in {gateway[g].dirty[s], Keep, value + 1}

NoCheckpoints == \A g \in DOMAIN gateway : gateway[g].base = 0

-----------------------------------------------------------------------------
StartsAsOrigin == [][Last = 0 => maps' = {ImageAt(1)'}]_vars

Durable == Last > 0 => \A s \in Sector : ImageAt(Last)[s] >= promised[s]

Fresh == \A r \in DOMAIN request : \A seen \in Responses(r) : \A s \in Touched(seen) : seen[s] >= required[r][s]

Atomic == \A r \in DOMAIN request : \A seen \in Responses(r) : \E n \in 1..Last : seen = Only(Touched(seen), Instant(n))

THEOREM EachCloneStartsAsItsSnapshot == MCSpec => StartsAsOrigin
THEOREM FormerWritersAreFenced == MCSpec => []OneWriter
THEOREM CheckpointsNameOnlyWhatIsStored == MCSpec => []MapIsStored
THEOREM TrimmingTheJournalLosesNothing == MCSpec => RecoversAll
THEOREM WhatWasFlushedOrReadSurvives == MCSpec => []Durable
THEOREM ReadsNeverGoBack == MCSpec => []Fresh
THEOREM SnapshotsAndReadsAreOfOneInstant == MCSpec => []Atomic
=============================================================================
