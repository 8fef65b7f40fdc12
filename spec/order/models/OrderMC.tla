------------------------------ MODULE OrderMC ------------------------------
(****************************************************************************)
(* Bounded models of Order, with clients, registers and an origin.          *)
(*                                                                          *)
(* A register is the chain that was chosen last, and a copy on each         *)
(* replica.  A change reaches a write quorum in one step, and the other     *)
(* replicas at any later time.  RegisterMC shows that it looks like that.   *)
(* Heads that are accepted but never chosen are left out.                   *)
(*                                                                          *)
(* A shipper reads the head, probes the origin and sends its request in     *)
(* one step.  If requests are Late, each may arrive at any time and any     *)
(* number of times, which covers slow and crashed shippers.  TieringMC has  *)
(* the single steps, and the repair of an object that a late request has    *)
(* brought back.                                                            *)
(*                                                                          *)
(* A late request could undo a later write of the same bytes, after other   *)
(* changes have passed that write.  A file that is renamed and renamed back *)
(* would then be missing at the origin.  So bytes that have returned are    *)
(* sent only once every request for an earlier generation has expired.      *)
(*                                                                          *)
(* The rule is stated with `log`, `landed` and the origin.  No step of a    *)
(* node depends on what the log says about earlier writes.                  *)
(****************************************************************************)
EXTENDS Order

CONSTANTS
    Replicas,     \* by path: its ReplicaSet
    Shippers,     \* the nodes that ship in this model; each ships every path
    Scripts,      \* by client: for each of its requests in turn, the operations to choose from
    Existing,     \* the paths that the origin has at the start
    Unknown,      \* those of them that no node has looked up
    Clock,        \* what a clock may show at any reading
    Features      \* a set of the names below

Lagging == "lagging" \in Features          \* a change may reach only a write quorum at first
SlowPolls == "slow polls" \in Features     \* other steps happen during a poll, and nodes may be silent
SlowUploads == "slow uploads" \in Features \* a shipper may seal any head
Late == "late" \in Features                \* requests to the origin, and to FindObject, are delayed
Crashes == "crashes" \in Features          \* one shipper crashes once
Expiry == "expiry" \in Features            \* a late request may reach the end of its lifetime

VARIABLES
    chain,      \* by path: the chosen chain
    admitted,   \* the paths whose object from before the start may be replaced
    accepted,   \* by node and path: the chain on that replica
    archived,   \* by node and path: the generation that the replica knows to be shipped
    client,     \* by client: how many requests it has finished, and the one in progress
    origin,     \* by path: the object
    requests,   \* the requests that may still arrive at the origin
    findings,   \* the entries for which a shipper has found an object, and is about to say so
    hasCrashed,
    log,        \* history, by path and generation: the write, and the writes that were earlier
    landed      \* history: the writes that the origin has ever executed

ofRegisters == <<chain, admitted, accepted, archived>>
ofOrigin == <<origin, requests, landed>>
ofClients == <<client, log>>
ofModel == <<ofRegisters, ofOrigin, ofClients, findings, hasCrashed>>
allVars == <<vars, ofModel>>

(* A put has bytes of its own, which are named after it.  A copy has those of its source. *)
NoBytes == <<>>
FirstBytes(p) == IF p \in Existing THEN <<p, 0>> ELSE NoBytes
BytesAt(p, generation) == IF generation = 0 THEN FirstBytes(p) ELSE log[p][generation].bytes
Current(p) == BytesAt(p, Len(log[p]))
Object(generation, bytes) == [generation |-> IF bytes = NoBytes THEN 0 ELSE generation, bytes |-> bytes]

Writes == UNION {{<<p, generation>> : generation \in DOMAIN log[p]} : p \in Path}
Sets == {Replicas[p] : p \in Path}
Idle == [kind |-> "idle"]

MCInit ==
    /\ InitWith(Sets)
    /\ chain = [p \in Path |-> <<>>] /\ admitted = Existing \ Unknown
    /\ accepted = [n \in Node |-> chain] /\ archived = [n \in Node |-> [p \in Path |-> 0]]
    /\ client = [c \in DOMAIN Scripts |-> [done |-> 0, request |-> Idle]]
    /\ origin = [p \in Path |-> Object(0, FirstBytes(p))] /\ requests = {} /\ findings = {}
    /\ hasCrashed = FALSE /\ log = [p \in Path |-> <<>>] /\ landed = {}

-----------------------------------------------------------------------------
(* Enqueue, at each replica whose register of p changes in this step. *)
Requeue(p) ==
    /\ queue' = [n \in Node |->
           Queued(queue[n], p, [rank \in Awaited |-> Holds(Unshipped(accepted'[n][p], archived'[n][p]), rank)])]
    /\ highest' = [n \in Node |->
           IF accepted'[n][p] = <<>> THEN highest[n] ELSE Max(highest[n], Last(accepted'[n][p]).stamp)]
    /\ UNCHANGED ofBarriers

Accept(nodes, p, new) ==
    /\ accepted' = [n \in Node |-> IF n \in nodes THEN [accepted[n] EXCEPT ![p] = new] ELSE accepted[n]]
    /\ UNCHANGED archived
    /\ Requeue(p)

Quorums(p) ==
    IF Lagging THEN {nodes \in SUBSET Replicas[p].nodes : Cardinality(nodes) = Replicas[p].quorum}
    ELSE {Replicas[p].nodes}

Choose(p, new) == chain' = [chain EXCEPT ![p] = new] /\ \E nodes \in Quorums(p) : Accept(nodes, p, new)

Repair(n, p) ==
    /\ n \in Replicas[p].nodes /\ accepted[n][p] # chain[p]
    /\ Accept({n}, p, chain[p])
    /\ UNCHANGED <<chain, admitted, ofOrigin, ofClients, findings, hasCrashed>>

-----------------------------------------------------------------------------
(* A node's `highest` only grows, so asking the nodes one by one is like a clock that is ahead. *)
LocalStamps == Clock
ExactStamps ==
    {Max(time, Highest({highest[n] : n \in nodes}) + 1) :
        time \in Clock, nodes \in {asked \in SUBSET Node : Covers(asked, Sets)}}

Begin(c) ==
    /\ client[c].request = Idle /\ client[c].done < Len(Scripts[c])
    /\ \E op \in Scripts[c][client[c].done + 1] :
           /\ op.kind = "copy" => Current(op.source) # NoBytes
           /\ \E stamp \in IF NeedsExactStamp(op.kind) THEN ExactStamps ELSE LocalStamps :
                  client' = [client EXCEPT ![c].request =
                      [kind |-> op.kind, path |-> op.path, stamp |-> stamp, earlier |-> Writes,
                       copied |-> IF op.kind = "copy" THEN Current(op.source) ELSE NoBytes]]
    /\ UNCHANGED <<vars, ofRegisters, ofOrigin, log, findings, hasCrashed>>

IsApplicable(r) ==
    CASE r.kind = "create"                -> Current(r.path) = NoBytes
      [] r.kind \in {"update", "delete"}  -> Current(r.path) # NoBytes
      [] OTHER                            -> TRUE

(* Only a put or a copy may be blind.  The coordinator has the record of any replica.  The write *)
(* is acknowledged at once, which makes it earlier than as many changes as possible.             *)
Commit(r) ==
    LET p == r.path
        generation == Len(log[p]) + 1
        isBlind == p \in Unknown /\ generation = 1 /\ r.kind \in {"put", "copy"}
        bytes == IF r.kind \in {"copy", "delete"} THEN r.copied ELSE <<p, generation>>
    IN  /\ \E n \in Replicas[p].nodes :
               Choose(p, Write(Unshipped(chain[p], archived[n][p]), r.kind, generation,
                               Current(p) # NoBytes /\ ~isBlind, r.stamp))
        /\ admitted' = IF generation = 1 /\ ~isBlind THEN admitted \cup ({p} \cap Existing) ELSE admitted
        /\ log' = [log EXCEPT ![p] = Append(@, [kind |-> r.kind, bytes |-> bytes, earlier |-> r.earlier])]

Finish(c) ==
    /\ client[c].request # Idle
    /\ client' = [client EXCEPT ![c] = [done |-> @.done + 1, request |-> Idle]]
    /\ IF IsApplicable(client[c].request) THEN Commit(client[c].request) ELSE UNCHANGED <<vars, ofRegisters, log>>
    /\ UNCHANGED <<ofOrigin, findings, hasCrashed>>

-----------------------------------------------------------------------------
(* Only the first entry is ever shipped, so each one is released before the next is sent. *)
Due(p) == chain[p][1]
ChangeOf(p) == [path |-> p, generation |-> Due(p).generation, awaits |-> Due(p).awaits]

IsAtOrigin(p, generation) ==
    IF origin[p].bytes = NoBytes THEN BytesAt(p, generation) = NoBytes ELSE origin[p].generation >= generation
IsDue(p) == chain[p] # <<>> /\ ~IsAtOrigin(p, Due(p).generation)
IsUnexpected(p) == origin[p].bytes # NoBytes /\ origin[p].generation = 0 /\ p \notin admitted

MCSeal(p) ==
    /\ IsDue(p)
    /\ NeedsSeal(chain[p]) \/ (SlowUploads /\ Last(chain[p]).rank = Overwrite /\ ~Last(chain[p]).isSealed)
    /\ Choose(p, Seal(chain[p]))
    /\ UNCHANGED <<admitted, ofOrigin, ofClients, findings, hasCrashed>>

MCAwait(n, p) ==
    /\ IsDue(p) /\ Due(p).awaits # None /\ ChangeOf(p) \notin passed[n]
    /\ AwaitBarrier(n, ChangeOf(p), ChangeOf(p), IF Due(p).isExact THEN Due(p).stamp ELSE None)
    /\ UNCHANGED ofModel

Find(p) ==
    /\ IsDue(p) /\ IsUnexpected(p) /\ <<p, Due(p).generation>> \notin findings
    /\ findings' = findings \cup {<<p, Due(p).generation>>}
    /\ UNCHANGED <<vars, ofRegisters, ofOrigin, ofClients, hasCrashed>>

Admit(p) ==
    /\ \E finding \in findings :
           /\ finding[1] = p
           /\ Choose(p, FindObject(chain[p], finding[2]))
           /\ findings' = IF Late THEN findings ELSE findings \ {finding}
    /\ admitted' = admitted \cup {p}
    /\ UNCHANGED <<ofOrigin, ofClients, hasCrashed>>

(* The origin compares only bytes. *)
Execute(r) ==
    /\ origin[r.path].bytes = r.expects
    /\ origin' = [origin EXCEPT ![r.path] = Object(r.generation, BytesAt(r.path, r.generation))]
    /\ landed' = landed \cup {<<r.path, r.generation>>}
    /\ UNCHANGED requests

(* A late request can undo only bytes that the path has had before (Tiering). *)
HasReturned(p, generation) ==
    BytesAt(p, generation) # NoBytes /\ \E g \in 0..(generation - 1) : BytesAt(p, g) = BytesAt(p, generation)
IsFinal(p, generation) == \A r \in requests : r.path = p => r.generation >= generation

Send(n, p) ==
    /\ IsDue(p) /\ ~IsUnexpected(p)
    /\ HasReturned(p, Due(p).generation) => IsFinal(p, Due(p).generation)
    /\ IF Due(p).awaits = None THEN UNCHANGED vars ELSE ShipChange(n, ChangeOf(p))
    /\ LET r == [path |-> p, generation |-> Due(p).generation, expects |-> origin[p].bytes] IN
       IF Late THEN requests' = requests \cup {r} /\ UNCHANGED <<origin, landed>> ELSE Execute(r)
    /\ UNCHANGED <<ofRegisters, ofClients, findings, hasCrashed>>

Land(r) == Execute(r) /\ UNCHANGED <<vars, ofRegisters, ofClients, findings, hasCrashed>>

Expire(r) ==
    /\ Expiry
    /\ requests' = requests \ {r}
    /\ UNCHANGED <<vars, ofRegisters, origin, landed, ofClients, findings, hasCrashed>>

IsShipped(p) == chain[p] # <<>> /\ IsAtOrigin(p, Due(p).generation)

(* Replicas record a shipment, because of a probe or of another replica's report. *)
Record(p) ==
    /\ \E generation \in {archived[n][p] : n \in Node} \cup (IF IsShipped(p) THEN {Due(p).generation} ELSE {}) :
       \E nodes \in IF Lagging THEN {{n} : n \in Replicas[p].nodes} ELSE {Replicas[p].nodes} :
           /\ \A n \in nodes : archived[n][p] < generation
           /\ archived' = [n \in Node |-> IF n \in nodes THEN [archived[n] EXCEPT ![p] = generation] ELSE archived[n]]
    /\ UNCHANGED <<chain, admitted, accepted, ofOrigin, ofClients, findings, hasCrashed>>
    /\ Requeue(p)

MCRelease(p) ==
    /\ Len(chain[p]) > 1
    /\ IsShipped(p) \/ \E n \in Node : archived[n][p] >= Due(p).generation
    /\ Choose(p, Release(chain[p], Due(p).generation))
    /\ UNCHANGED <<admitted, ofOrigin, ofClients, findings, hasCrashed>>

MCCrash(n) ==
    /\ Crashes /\ ~hasCrashed /\ hasCrashed' = TRUE
    /\ Crash(n)
    /\ UNCHANGED <<ofRegisters, ofOrigin, ofClients, findings>>

-----------------------------------------------------------------------------
ReportOf(m, rank) == [stamp |-> highest[m] + 1, oldest |-> Oldest(m, rank)]
IsPolling(n, rank) == poll[n][rank] # NoPoll
Silent(n, rank) == Node \ DOMAIN poll[n][rank].reports

(* Without SlowPolls, a poll that would change nothing is left out. *)
IsWorthAPoll(n, rank) ==
    \E id \in Waiting(n, rank) :
        \/ SlowPolls \/ tickets[n][id].stamp = None
        \/ Covers(Clear([m \in Node |-> ReportOf(m, rank)], tickets[n][id].stamp), Sets)

EndPoll(n, rank) ==
    poll' = [poll EXCEPT ![n][rank] = NoPoll] /\ UNCHANGED <<ofQueues, replicaSets, tickets, passed>>

(* A node decides about all tickets of a poll at once, so their order does not matter. *)
Decide(n, rank) ==
    LET ready == {id \in Waiting(n, rank) : MayTakeStamp(n, id) \/ MayPass(n, id)}
        id == CHOOSE id \in ready : TRUE
    IN  IF ready = {} THEN EndPoll(n, rank) ELSE TakeStamp(n, id) \/ Pass(n, id)

Poll(n, rank) ==
    /\ \/ ~IsPolling(n, rank) /\ IsWorthAPoll(n, rank) /\ BeginPoll(n, rank)
       \/ /\ IsPolling(n, rank)
          /\ \E m \in Silent(n, rank) :
                 /\ SlowPolls \/ m = Highest(Silent(n, rank))
                 /\ ReceiveReport(n, rank, m, ReportOf(m, rank))
       \/ /\ IsPolling(n, rank)
          /\ IF SlowPolls THEN Covers(Node \ Silent(n, rank), Sets) ELSE Silent(n, rank) = {}
          /\ Decide(n, rank)
    /\ UNCHANGED ofModel

-----------------------------------------------------------------------------
Work ==
    \/ \E c \in DOMAIN Scripts : Begin(c) \/ Finish(c)
    \/ \E p \in Path :
           \/ MCSeal(p) \/ Find(p) \/ Admit(p) \/ Record(p) \/ MCRelease(p)
           \/ \E n \in Shippers : MCAwait(n, p) \/ Send(n, p)
           \/ \E n \in Node : Repair(n, p)
    \/ \E r \in requests : Land(r) \/ Expire(r)

(* No step of a node can tell when a request began, unless another request is concurrent. *)
IsWriting == Len(Scripts) = 1 /\ client[1].request # Idle
MayInterleave == ~IsWriting /\ (SlowPolls \/ \A n \in Shippers, rank \in Awaited : ~IsPolling(n, rank))
MCWork == IF IsWriting THEN Finish(1) ELSE MayInterleave /\ Work
MCPoll(n, rank) == (MayInterleave \/ (IsPolling(n, rank) /\ ~IsWriting)) /\ Poll(n, rank)
MCNext == MCWork \/ \E n \in Shippers : (MayInterleave /\ MCCrash(n)) \/ \E rank \in Awaited : MCPoll(n, rank)

(* Unless requests are Late, a behaviour has only finitely many steps of Work, so one condition *)
(* is fair to all of them.  Progress needs Repair: a stale replica may hold a change back.      *)
MCSpec ==
    /\ MCInit /\ [][MCNext]_allVars
    /\ WF_allVars(MCWork) /\ \A n \in Shippers, rank \in Awaited : WF_allVars(MCPoll(n, rank))

-----------------------------------------------------------------------------
(* A write is a pair of a path and a generation.  What it is depends on the object that clients *)
(* could have read before it, whether or not a node knew of that object.                        *)
Of(w) == log[w[1]][w[2]]
IsDeletion(w) == Of(w).kind = "delete"
Replaces(w) == ~IsDeletion(w) /\ BytesAt(w[1], w[2] - 1) # NoBytes
IsNewKey(w) == ~IsDeletion(w) /\ (~Replaces(w) \/ Of(w).kind = "copy")

NewKeysPrecede(w) == \A e \in Of(w).earlier : IsNewKey(e) => e \in landed
VersionsFrom(w) == {v \in landed : v[1] = w[1] /\ v[2] >= w[2] /\ ~IsDeletion(v)}

(* The origin may be frozen in any state, so these invariants are the rule. *)
OverwritesWait == \A w \in landed : Replaces(w) \/ Of(w).kind = "create" => NewKeysPrecede(w)

DeletionsWait ==
    \A w \in landed : IsDeletion(w) =>
        NewKeysPrecede(w) /\ \A e \in Of(w).earlier : Replaces(e) => VersionsFrom(e) # {}

(* A deletion that is never sent, because its key is used again, still destroys an object. *)
RecreationsWait == \A w \in Writes : IsDeletion(w) /\ VersionsFrom(w) # {} => NewKeysPrecede(w)

(* A plain put of a new key can be sent at once, unless it follows writes of its own path. *)
NewKeysDoNotWait ==
    \A p \in Path \ Existing :
        chain[p] # <<>> /\ Due(p).generation = 1 /\ log[p][1].kind = "put" => Due(p).awaits = None

(* What the rule is for: if the bucket still has a file that the origin had, under any name, *)
(* then so does the origin.  That needs clients that wait for each other.                    *)
FilesSurvive ==
    \A p \in Existing : (\E q \in Path : Current(q) = FirstBytes(p)) => \E q \in Path : origin[q].bytes = FirstBytes(p)

(* No shipper that reads a head now would send something older than the origin has had. *)
NothingIsSentAgain == \A w \in landed : Due(w[1]).generation >= w[2]

(* No changes wait in a circle, and none is forgotten. *)
EverythingShips ==
    <>[](\A p \in Path : origin[p].bytes = Current(p) /\ Len(chain[p]) <= 1 /\ \A n \in Node : queue[n] = Empty)

THEOREM AnOverwriteOrConditionalWriteFollowsEarlierNewKeys == MCSpec => []OverwritesWait

THEOREM ADeletionFollowsEarlierNewKeysAndOverwrites == MCSpec => [](DeletionsWait /\ RecreationsWait)

THEOREM APlainPutOfANewKeyWaitsForNothing == MCSpec => []NewKeysDoNotWait

THEOREM NoFileIsLost == MCSpec => []FilesSurvive

THEOREM AKeptHeadIsReleasedBeforeTheNextIsShipped == MCSpec => []NothingIsSentAgain

THEOREM StampsDoNotFallAlongAChain == MCSpec => []StampsAscend

THEOREM EveryWriteIsShippedOnceClientsStop == MCSpec => EverythingShips

-----------------------------------------------------------------------------
(* What clients do in the models, and where the paths are. *)
Do(kind, p) == {[kind |-> kind, path |-> p]}
Put(p) == Do("put", p)
Delete(p) == Do("delete", p)
Copy(source, p) == {[kind |-> "copy", path |-> p, source |-> source]}
Rename(source, p) == <<Copy(source, p), Delete(source)>>
AnyOp ==
    [kind : {"put", "create", "update", "delete"}, path : Path]
        \cup {op \in [kind : {"copy"}, path : Path, source : Path] : op.source # op.path}

InTurn == <<<<Put("a"), Put("b"), Delete("c"), Put("a"), Put("b")>>>>
RenameTwice == <<Rename("a", "b") \o Rename("b", "c")>>
RenameBack == <<Rename("a", "b") \o Rename("b", "a")>>
TwoCommits == <<<<Put("a"), Do("create", "b"), Do("create", "c")>>>>
RivalCommits == <<<<Put("a"), Do("create", "b")>>, <<Do("create", "c")>>>>
Rotation == <<<<Put("b"), Copy("b", "c"), Copy("a", "b"), Put("a")>>>>
Recreation == <<Rename("a", "b") \o <<Put("a"), Delete("b"), Put("b")>>>>
BlindAndAgain == <<<<Put("a"), Delete("a"), Put("a"), Put("b")>>>>
BlindPuts == <<<<Put("c"), Put("a"), Put("b"), Copy("c", "a")>>>>
OneKeyAgain == <<<<Put("a"), Delete("a"), Put("a")>>>>
Replacement == <<<<Put("b"), Delete("a")>>>>
Publication == <<<<Put("b"), Put("a")>>>>
OverwriteBetween == <<<<Put("a"), Put("b"), Put("a"), Put("c")>>>>
AnyTwo == <<<<AnyOp, AnyOp>>>>
AnyThree == <<<<AnyOp, AnyOp, AnyOp>>>>
DeletedOverwrite == <<<<Put("a"), Delete("b"), Put("a"), Delete("a")>>>>
RivalWrites == <<<<Put("b"), Delete("a")>>, <<Copy("a", "b")>>>>

OnAll == [p \in Path |-> [nodes |-> Node, quorum |-> Cardinality(Node) \div 2 + 1]]
Apart == [p \in Path |-> [nodes |-> IF p = "b" THEN {2} ELSE {1}, quorum |-> 1]]
=============================================================================
