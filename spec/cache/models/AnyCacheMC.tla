----------------------------- MODULE AnyCacheMC -----------------------------
(***************************************************************************)
(* Next of Cache with all small arguments.  A node may take any step that  *)
(* the replay of a trace would accept, and the promises must still hold.   *)
(*                                                                         *)
(* The key goes through a fixed sequence of versions at the origin, each   *)
(* with its number as its headers.  It does not matter who writes them: a  *)
(* write through the cluster is an exchange whose response has the new     *)
(* version, so NeverOlder also says that the cluster sees its own writes.  *)
(***************************************************************************)
EXTENDS Cache, Sequences

CONSTANTS
    Versions,   \* the object of each version
    Readers,    \* the requests that read the index; the others are exchanges
    ConcurrentMax, GenerationMax, ProcessMax

VARIABLES
    current,    \* the number of the origin's version
    called,     \* [waiting client -> the time of its call]
    begun,      \* the ids that requests have had
    sent,       \* [exchange -> the origin's version when it was sent, or when the first page of its list was]
    asked,      \* [exchange -> the version of its response]
    shown,      \* the newest versions that clients had seen, at all and with headers, when a request last ended
    required    \* [reader -> the time when it began, and what clients had seen by then]

history == <<called, begun, sent, asked, shown, required>>
all == <<vars, current, history>>

Replaced == <<"a", "b">>
Relabelled == <<"a", "a">>
Returned == <<"a", "b", "a">>

Min(S) == CHOOSE x \in S : \A y \in S : x <= y
Described(v) == [object |-> Versions[v], headers |-> ToString(v)]
Listed(v) == [object |-> Versions[v], headers |-> Unknown]

(* The clock ticks with each version, up to the end of Time.               *)
TimeOf(v) == Min({v, Max(Time)})

-----------------------------------------------------------------------------
Environment == current < Len(Versions) /\ current' = current + 1 /\ UNCHANGED <<vars, history>>

Ongoing == DOMAIN request \cap DOMAIN request'
Sent == {x \in DOMAIN request : request[x].isSent}
Responded == {x \in Sent : request[x].response # NoResponse}

(* The versions since its request was sent that a new response describes.  *)
Sources(x) ==
    {v \in sent[x]..current : /\ request'[x].response.object \in {Versions[v], Unknown, Unseen}
                              /\ request'[x].response.headers \in {ToString(v), Unknown, Unseen}}

OriginIsConsistent ==
    \A x \in Responded' \ Responded :
        /\ Sources(x) # {}
        /\ request'[x].response.object = Unseen => request'[x].response.headers = Unknown

ClocksAreRight ==
    \A r \in Ongoing :
        /\ \A n \in DOMAIN request'[r].notes :
               LET isOld == n \in DOMAIN request[r].notes /\ request[r].notes[n] = request'[r].notes[n]
               IN  ~isOld /\ request'[r].first = r => request'[r].notes[n].at = TimeOf(current)
        /\ \A new \in request'[r].reports \ request[r].reports : Read(r, new.node, new.term, new.state, TimeOf(current))

(* A client cannot tell versions with one object apart, unless it gets     *)
(* their headers.                                                          *)
Readable(r) == {v \in 1..current : MayAnswer(r, Described(v))}
Listable(r) == {v \in required[r].listed..current : MayAnswer(r, Listed(v))}

(* Answer and Show change nothing, and stay enabled until their request    *)
(* ends.  They count as taken as soon as they are enabled, which only      *)
(* promises more.                                                          *)
Seen ==
    LET exchanges == {x \in DOMAIN asked : MayShow(x)}
        withHeaders == {x \in exchanges : request[x].response.headers # Unseen}
        Oldest(S) == {Min({w \in S : Versions[w] = Versions[v]}) : v \in S}
    IN  [listed |-> Max({shown.listed} \cup {asked[x] : x \in exchanges}
                        \cup UNION {Oldest(Listable(r)) : r \in DOMAIN required}),
         described |-> Max({shown.described} \cup {asked[x] : x \in withHeaders}
                           \cup UNION {Readable(r) : r \in DOMAIN required})]

Dated(seen) == seen @@ [at |-> TimeOf(current)]

History ==
    /\ called' = [c \in DOMAIN waiting' |-> IF c \in DOMAIN waiting THEN called[c] ELSE TimeOf(current)]
    /\ begun' = begun \cup DOMAIN request'
    /\ sent' = [x \in Sent' |-> CASE x \notin Sent -> current
                                  [] request'[x].first # request[x].first -> sent[request'[x].first]
                                  [] OTHER -> sent[x]]
    /\ asked' = [x \in Responded' |-> IF x \in Responded THEN asked[x] ELSE Max(Sources(x))]
    /\ required' = [r \in Readers \cap DOMAIN request' |-> IF r \in DOMAIN required THEN required[r] ELSE Dated(Seen)]
    /\ shown' = IF Ongoing = DOMAIN request THEN shown ELSE Seen

AnyNext == (Next /\ OriginIsConsistent /\ ClocksAreRight /\ UNCHANGED current /\ History) \/ Environment

-----------------------------------------------------------------------------
Bounded ==
    /\ begun # {} => ttl > 0
    /\ Client = {} => ~servesStale
    /\ Cardinality(DOMAIN request) <= ConcurrentMax
    /\ \A n \in Node : node[n].generation <= GenerationMax /\ node[n].process <= ProcessMax
    /\ \A r \in DOMAIN request :
           IF r \in Readers THEN DOMAIN request[r].notes = {} /\ r \notin Sent
           ELSE request[r].reports = {} /\ request[r].maxAge = Min(Age)

(* The TTL is short, and clients call once the object is replaced.         *)
LateClients ==
    /\ begun # {} => ttl = 1 /\ replicas = <<Node>>
    /\ DOMAIN waiting # {} => current > 1

(* This keeps the larger models small.  None of them needs a write-back,   *)
(* because all entries that agree in a majority have one installer.        *)
NoWriteBacks == \A r \in DOMAIN request : ~IsWritingBack(r)

(* Each response is published once at a replica, which syncs it at once.   *)
(* Readers ask two replicas, and only the first reader writes back.  The   *)
(* slow exchange outlasts them.                                            *)
Orderly ==
    /\ 1 \in DOMAIN request
    /\ Cardinality({n \in Node : node[n].pending # {}}) <= 1
    /\ \A n \in Node : /\ node[n].onDisk = node[n].entries
                       /\ \A update \in node[n].pending : n \notin request[update.exchange].stored
    /\ \A r \in DOMAIN request : Cardinality(request[r].reports) <= 2 /\ (IsWritingBack(r) => r = Min(Readers))

IdsAreConsecutive == DOMAIN request' \ DOMAIN request \subseteq {Cardinality(begun) + 1}

StartsAt(version) ==
    /\ current = version /\ begun = DOMAIN request /\ sent = <<>> /\ asked = <<>> /\ called = <<>>
    /\ shown = [listed |-> 1, described |-> 1] /\ required = [r \in Readers \cap begun |-> Dated(shown)]

ColdSpec == Init /\ StartsAt(1) /\ [][AnyNext]_all

(* A node that has stored the first version in term t.                     *)
Warm(t) ==
    LET entry == [state |-> IF Described(1) \in State THEN Described(1) ELSE Listed(1), installer |-> 0,
                  term |-> t, at |-> 1, read |-> {1}]
    IN  [process |-> 1, generation |-> 1, entries |-> {entry}, onDisk |-> {entry}, pending |-> {}]

(* All nodes have the first version, which the origin has replaced.        *)
WarmSpec ==
    /\ ttl = 1 /\ servesStale = FALSE /\ waiting = <<>>
    /\ replicas = <<Node>> /\ node = [n \in Node |-> Warm(1)] /\ request = <<>>
    /\ StartsAt(2) /\ [][AnyNext]_all

(* Likewise, but the index has moved from n1 to n2, and two requests from  *)
(* the first term are still in progress.                                   *)
MovedSpec ==
    /\ ttl = 1 /\ servesStale = FALSE /\ waiting = <<>>
    /\ replicas = <<{"n1"}, {"n2"}>> /\ node = [n1 |-> Warm(1), n2 |-> Warm(2)]
    /\ request = [r \in 1..2 |-> [oldest |-> 1, terms |-> {1}, maxAge |-> 1, reports |-> {}, first |-> r,
                                  notes |-> <<>>, isSent |-> FALSE, response |-> NoResponse, stored |-> {}]]
    /\ StartsAt(2) /\ [][AnyNext]_all

(* All nodes had the first version.  Exchange 1 has stored the second at   *)
(* n1 and n2, and has shown it, but is slow to reach n3.  Exchange 2 has   *)
(* stored the third only at n2, which thus agrees with n3 by coincidence.  *)
Coincidence ==
    LET note == [term |-> 1, process |-> 1, generation |-> 1, at |-> 1]
        Holding(v) == LET entry == [state |-> Listed(v), installer |-> v - 1, term |-> 1, at |-> 1, read |-> {1}]
                      IN  [Warm(1) EXCEPT !.generation = v, !.entries = {entry}, !.onDisk = {entry}]
    IN  /\ ttl = 1 /\ servesStale = FALSE /\ waiting = <<>>
        /\ replicas = <<Node>> /\ node = [n1 |-> Holding(2), n2 |-> Holding(3), n3 |-> Holding(1)]
        /\ request = <<[oldest |-> 1, terms |-> {1}, maxAge |-> 1, reports |-> {}, first |-> 1,
                        notes |-> [n \in Node |-> note], isSent |-> TRUE, response |-> Listed(2),
                        stored |-> {"n1", "n2"}]>>
        /\ current = 3 /\ begun = {1, 2} /\ sent = <<2>> /\ asked = <<2>> /\ called = <<>>
        /\ shown = [listed |-> 2, described |-> 1] /\ required = <<>>

ReturnedSpec == Coincidence /\ [][AnyNext]_all

-----------------------------------------------------------------------------
(* Each answer is a version that the origin has had, and is at least as    *)
(* new as all that clients had seen when the request began.                *)
NeverOlder ==
    \A r \in DOMAIN required, state \in State :
        MayAnswer(r, state) =>
            \/ \E v \in required[r].listed..current : state = Listed(v)
            \/ Listable(r) # {} /\ \E v \in required[r].described..current : state = Described(v)

(* A replica reports only an object that the origin still had after the    *)
(* reader's horizon.                                                       *)
WithinHorizon ==
    \A n \in Node, t \in DOMAIN replicas, old \in 1..(current - 1), horizon \in Time :
        MayReport(n, t, Listed(old), horizon) => \E v \in 1..current : Listed(v) = Listed(old) /\ TimeOf(v) > horizon

(* The origin still had the object of an unmarked answer less than the TTL *)
(* before the request began.                                               *)
FreshUnlessMarked ==
    \A r \in DOMAIN required, old \in 1..(current - 1) :
        MayAnswerAsFresh(r, Listed(old)) =>
            \E v \in 1..current : Listed(v) = Listed(old) /\ TimeOf(v) > required[r].at - ttl

(* If the origin replaced an object a TTL or more before a client's call,  *)
(* the client gets it only as stale, from a bucket that allows this.       *)
StaleOnlyByConsent ==
    \A c \in DOMAIN waiting, object \in Object \ {Unknown}, isToldStale \in BOOLEAN :
        MayReceive(c, object, isToldStale) =>
            \/ \E v \in 1..current : Versions[v] = object /\ TimeOf(v) > called[c] - ttl
            \/ servesStale /\ isToldStale

THEOREM NoClientGetsAStaleObjectUnawares == ColdSpec => []StaleOnlyByConsent
THEOREM NoStepsLeadToAnUnmarkedStaleAnswer == ColdSpec \/ WarmSpec \/ MovedSpec => []FreshUnlessMarked
THEOREM NoStepsLeadToAnOlderAnswer == ColdSpec \/ WarmSpec \/ MovedSpec \/ ReturnedSpec => []NeverOlder
THEOREM NoStepsLeadToAnExpiredReport == ColdSpec \/ WarmSpec \/ MovedSpec => []WithinHorizon
THEOREM NoPowerCutBringsBackAnotherObject == ColdSpec \/ WarmSpec \/ MovedSpec => []OneObjectOnDisk
=============================================================================
