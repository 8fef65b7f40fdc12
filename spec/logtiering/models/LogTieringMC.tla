---------------------------- MODULE LogTieringMC ----------------------------
(***************************************************************************)
(* Next of LogTiering with all small arguments, and the promises that a    *)
(* replay cannot check.                                                    *)
(*                                                                         *)
(* Shippers, nodes and clients interact only through the watermarks.  So   *)
(* all models but the smallest begin with a log, and have constraints that *)
(* keep some of these actors idle.                                         *)
(***************************************************************************)
EXTENDS LogTiering

CONSTANTS LogMax, RunsMax, VersionMax

VARIABLES
    basis,      \* for each entry, the version of its key on which its writer decided
    promised,   \* every acknowledgement, as <<sequence number, write>>
    begun,      \* for LinearRegister: operation -> how many writes the key had when it began
    replies     \* operation -> the sequence number that its answer reflects

all == <<vars, basis, promised, begun, replies>>

AnyKey == CHOOSE k \in Key : ~IsPart(k)
Writes(k, s) == SelectSeq([i \in 1..s |-> i], LAMBDA i : log[i].key = k)

RecordBasis ==
    IF log' = log THEN UNCHANGED basis
    ELSE LET id == <<log'[Len(log')].write, log'[Len(log')].key>>
         IN  basis' = Append(basis, IF id \in DOMAIN decided /\ ~IsPart(id[2]) THEN decided[id].version ELSE 0)

(* A step that changes nothing may be any of the possible responses.  Only *)
(* followers and reads of the past are exempt from linearizability.        *)
IsExempt(o) ==
    request[o].view = "past" \/ (request[o].view = "recent" /\ \E agreed \in settings : agreed.followers # {})

RecordReply ==
    \/ UNCHANGED replies
    \/ \E o \in DOMAIN request, s \in Positions :
           /\ ~IsExempt(o)
           /\ Respond(o, s) \/ Read(o, AnyKey, s, Newest(AnyKey, s))
           /\ replies' = replies @@ (o :> s)

RecordPromise ==
    \/ acked' \subseteq acked /\ UNCHANGED promised
    \/ \E s \in Number, w \in Write : Acknowledge(s, w) /\ promised' = promised \cup {<<s, w>>}

History ==
    /\ RecordBasis /\ RecordReply /\ RecordPromise
    /\ begun' = begun @@ [o \in DOMAIN request' |-> Len(Writes(AnyKey, Len(log)))]

-----------------------------------------------------------------------------
Defaults == [followers |-> {}, isManual |-> FALSE]

Bounded ==
    /\ log # <<>> \/ Terms # {} \/ DOMAIN decided # {} => settings = {Defaults}
    /\ Len(log) + Cardinality(DOMAIN decided) <= LogMax /\ Len(manifests) <= VersionMax
    /\ \A t \in Terms : shipper[t].numbered <= RunsMax
    /\ \A m \in sent : m.version \in (Len(manifests) + 1)..VersionMax   \* no other request can land

IdleShippers == UNCHANGED <<shipper, lwm>> /\ sent' \subseteq sent
NoTrim == UNCHANGED trimmed
IdleNodes == UNCHANGED node
IdleClients == UNCHANGED <<clientVars, promised>>
NoAcknowledgements == UNCHANGED promised

(* A writer reads the end of the log before any other step.                *)
EagerWriter ==
    /\ DOMAIN decided = {} /\ Len(log) < LogMax => DOMAIN decided' # {}
    /\ \A read \in Range(decided') : read.at = Len(log)

IsPlain(entry) == ~entry.isTombstone /\ entry.parts = {}
OnlyPlainEntries == \A entry \in Range(log) : IsPlain(entry)
OnlyPlainParts == \A entry \in Range(log) : IsPart(entry.key) => IsPlain(entry)

NoHistory == basis = [s \in DOMAIN log |-> Newest(log[s].key, s - 1)] /\ promised = {} /\ begun = <<>> /\ replies = <<>>

ColdSpec == Init /\ NoHistory /\ [][Next /\ History]_all

Released(length) ==
    /\ log \in [1..length -> Entry] /\ log[1].key = AnyKey /\ trimmed = 0 /\ lwm = length
    /\ settings = {Defaults} /\ decided = <<>> /\ acked = {} /\ request = <<>> /\ NoHistory

(* The log is full, and nothing is shipped.                                *)
ReleasedSpec ==
    /\ Released(LogMax) /\ node = [n \in Node |-> Empty]
    /\ stored = {} /\ manifests = <<>> /\ sent = {} /\ shipper = <<>>
    /\ [][Next /\ History]_all

(* The log has room for one more entry.  The others are shipped, and a     *)
(* manifest that expires their history is on its way.                      *)
Shipped ==
    LET Run(number) == [first |-> 1, last |-> LogMax - 1, term |-> 1, number |-> number]
        Version(v, floor, runs) == [version |-> v, term |-> 1, floor |-> floor, runs |-> runs]
    IN  /\ Released(LogMax - 1) /\ node = [n \in Node |-> [Empty EXCEPT !.known = 2]]
        /\ stored = {Run(1), Run(2)}
        /\ manifests = <<Version(1, 0, <<>>), Version(2, 0, <<Run(1)>>)>>
        /\ sent = {Version(3, LogMax - 1, <<Run(2)>>)}
        /\ \E n \in Node : shipper = <<[node |-> n, held |-> NotHeld, numbered |-> 2, pending |-> {}, uploaded |-> {}]>>

ShippedSpec == Shipped /\ [][Next /\ History]_all

-----------------------------------------------------------------------------
(* Each key is a linearizable register.  A write takes effect as it is     *)
(* appended, on the condition that the key still has the version on which  *)
(* it was decided.                                                         *)
Line(s) == [i \in DOMAIN Writes(AnyKey, s) |->
              LET entry == Writes(AnyKey, s)[i]
              IN  [operation |-> "put", etag |-> entry, wantedEtag |-> basis[entry],
                   condition |-> IF basis[entry] = 0 THEN "absent" ELSE "etag_is"]]

Linear == INSTANCE LinearRegister
    WITH Operation <- Request, writes <- Line(Len(log)), responded <- [o \in DOMAIN replies |-> Line(replies[o])]

Linearizable == [][Linear!Next]_(Linear!linearVars)

(* A node that finds a run missing reads the manifest again, so the        *)
(* current one is what counts.                                             *)
ReadsAreExact ==
    \A n \in Node, k \in Key : \A at \in Current.floor..node[n].applied : Found(n, Current, k, at) = Newest(k, at)

(* A writer finds nothing in place of a tombstone that has expired.        *)
NoLostUpdate ==
    \A s \in DOMAIN log :
        LET replaced == Newest(log[s].key, s - 1)
        IN  ~IsPart(log[s].key) /\ basis[s] # replaced => basis[s] = 0 /\ log[replaced].isTombstone

(* Whatever has expired, a read finds each object and the parts of its     *)
(* body.                                                                   *)
LiveDataIsFound ==
    \A k \in {each \in Key : ~IsPart(each)}, at \in Current.floor..Len(log) :
        LET s == Newest(k, at) IN
        s > 0 /\ ~log[s].isTombstone =>
            \A needed \in {k} \cup log[s].parts : Newest(needed, at) > 0 => ~MayFind(needed, at, 0)

AcknowledgedIsLogged == \A ack \in promised : ack[1] \in DOMAIN log => log[ack[1]].write = ack[2]

THEOREM NoExpiryDropsLiveData == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []LiveDataIsFound
THEOREM AWriteHasItsAcknowledgedSequenceNumber == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []AcknowledgedIsLogged
THEOREM OnlyWhatIsReleasedIsShipped == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []HwmBelowLwm
THEOREM TheOriginHasNoGapAndNoOverlap ==
    ColdSpec \/ ReleasedSpec \/ ShippedSpec => [](Chained /\ NamedIsStored /\ HwmOnlyRises)
THEOREM FormerShippersAreFenced == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []OneShipper
THEOREM WhatIsPurgedCanBeReadFromTheOrigin == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []PurgedIsAtOrigin
THEOREM WhatIsAcknowledgedSurvivesAllNodes == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []Recoverable
THEOREM ReadsAtASequenceNumberAreExact == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []ReadsAreExact
THEOREM NoWriteIsDecidedOnAStaleVersion == ColdSpec \/ ReleasedSpec \/ ShippedSpec => []NoLostUpdate
THEOREM EachKeyIsALinearizableRegister == ColdSpec \/ ReleasedSpec \/ ShippedSpec => Linearizable
=============================================================================
