-------------------------- MODULE RegisterPromises --------------------------
(***************************************************************************)
(* What clients may rely on, as invariants of the protocol.                *)
(*                                                                         *)
(* They speak of the past: of what was accepted once, and of what clients  *)
(* had seen when an operation began.  So this module adds history          *)
(* variables, which no action of the protocol reads.  Each action HX takes *)
(* the step X of Register or Healing, and records what it means.           *)
(*                                                                         *)
(* RegisterMC and the other MC modules bound the steps, and have TLC       *)
(* search them.  Each invariant is refuted by at least one spec mutant     *)
(* (spec/register/mutants.toml), so that it holds is evidence.             *)
(***************************************************************************)
EXTENDS Healing

VARIABLES
    votes,          \* [Node -> set of ballots]: all that an acceptor ever accepted, even if its
                    \* disk was lost since: clients were answered on the strength of it.  Only what
                    \* was not chosen by then is gone once nobody counts it any more (HGather)
    lineage,        \* ballot -> the writes, in order, that led to the head proposed at it
    observed,       \* the highest generation that any client has seen, by an acknowledgement or a
                    \* read
    attemptStart,   \* [Node -> generation]: `observed` when the coordinator's last attempt began
    start,          \* ballot -> generation: `observed` when the operation proposed at it began
    readStart,      \* read id -> generation: `observed` when the read began
    responses,      \* the acknowledgements: a set of [ballot, generation]
    readResponses,  \* read id -> [ballot, generation]
    collected       \* the lineages of the heads that some replica has forgotten

history ==
    <<votes, lineage, observed, attemptStart, start, readStart, responses, readResponses, collected>>

allVars == <<vars, history>>

HInitWith(replicas, preferred, writeQuorum) ==
    /\ InitWith(replicas, preferred, writeQuorum)
    /\ votes = [n \in Node |-> {}]
    /\ lineage = <<>>
    /\ observed = 0
    /\ attemptStart = [n \in Node |-> 0]
    /\ start = <<>>
    /\ readStart = <<>>
    /\ responses = {}
    /\ readResponses = <<>>
    /\ collected = {}

-----------------------------------------------------------------------------
(* Lineages. *)

(* What was forgotten is a gap in the lineage, as long as *)
(* the number of generations that are known to have been. *)
Gap == Plain("gap", NoWrite, NoEtag)
GapOf(line) == Cardinality({ i \in 1..Len(line) : line[i] = Gap })

(* The lineage of the head that a proposal is made from, and of the proposal. *)
FoundBallot(c, counted) ==
    LET r == CHOOSE r \in counted : \A s \in counted : reply[c][s].accepted <= reply[c][r].accepted
    IN  reply[c][r].accepted
FoundLineage(c, counted) ==
    LET b == FoundBallot(c, counted)
    IN  IF b = None THEN [i \in 1..Found(c, counted).generation |-> Gap] ELSE lineage[b]
Extended(line, change, h) == IF Outcome(change, h) = "applied" THEN Append(line, change) ELSE line

-----------------------------------------------------------------------------
(* The coordinator's steps. *)

HPrepare(c, b) ==
    /\ Prepare(c, b)
    /\ attemptStart' = [attemptStart EXCEPT ![c] = observed]
    /\ UNCHANGED <<votes, lineage, observed, start, readStart, responses, readResponses, collected>>

(* On the fast path nothing was asked before the proposal, so the operation begins with it. *)
HPropose(c, counted, change, next) ==
    LET b == used[c]
        isFast == \E earlier \in DOMAIN proposed : proposed[earlier].next = b
    IN
    /\ counted # {}
    /\ Propose(c, b, next, counted, change)
    /\ lineage' = lineage
           @@ (b :> Extended(FoundLineage(c, counted), change, Found(c, counted)))
    /\ start' = start @@ (b :> IF isFast THEN observed ELSE attemptStart[c])
    /\ UNCHANGED <<votes, observed, attemptStart, readStart, responses, readResponses, collected>>

HClaim(c, change, next) ==
    /\ Claim(c, c, next, change)
    /\ lineage' = lineage @@ (c :> Extended(<<>>, change, NoHead))
    /\ start' = start @@ (c :> observed)
    /\ votes' = [votes EXCEPT ![c] = @ \cup {c}]
    /\ UNCHANGED <<observed, attemptStart, readStart, responses, readResponses, collected>>

HAcknowledge(c, b, counted) ==
    LET generation == proposed[b].head.generation IN
    /\ \A response \in responses : response.ballot # b
    /\ Acknowledge(c, b, counted)
    /\ responses' = responses \cup {[ballot |-> b, generation |-> generation]}
    /\ observed' = Max(observed, generation)
    /\ UNCHANGED <<votes, lineage, attemptStart, start, readStart, readResponses, collected>>

-----------------------------------------------------------------------------
(* The acceptor's steps. *)

(* What a replica accepts in whatever way is a vote. *)
Votes(r, b) ==
    /\ votes' = [votes EXCEPT ![r] = @ \cup {b}]
    /\ UNCHANGED <<lineage, observed, attemptStart, start, readStart,
                   responses, readResponses, collected>>

(* A head is chosen once a write quorum has accepted it, even if no node knows that. *)
Chosen(b) == Cardinality({ r \in group.replicas : b \in votes[r] }) >= group.writeQuorum

HPromise(r, b) == Promise(r, b) /\ UNCHANGED history
HAccept(r, b) == Accept(r, b) /\ Votes(r, b)
HRestart(n) == Restart(n) /\ UNCHANGED history

(* A replica adopts only what another one holds. *)
HAdopt(r, b) ==
    /\ accepted[r] # b
    /\ \E other \in group.replicas \ {r} : accepted[other] = b
    /\ Adopt(r, b)
    /\ Votes(r, b)

HCollect(r, q, counted) ==
    /\ Collect(r, q, accepted[r], counted)
    /\ collected' = collected \cup {lineage[accepted[r]]}
    /\ UNCHANGED <<votes, lineage, observed, attemptStart, start, readStart, responses, readResponses>>

(* A node that comes back with what the others had accepted votes for it. *)
(* What it proposes anew has the lineage of the head that it found.       *)
HRejoin(r, counted) ==
    LET b == used[r]
        isAnew == accepted'[r] = b
    IN
    /\ Rejoin(r, b, counted)
    /\ votes' = [votes EXCEPT ![r] = @ \cup ({accepted'[r]} \ {None})]
    /\ lineage' = IF isAnew THEN lineage @@ (b :> FoundLineage(r, counted)) ELSE lineage
    /\ start' = IF isAnew THEN start @@ (b :> attemptStart[r]) ELSE start
    /\ UNCHANGED <<observed, attemptStart, readStart, responses, readResponses, collected>>

(* All others have discarded the votes that a lost disk had reported to them. *)
(* They remain where they had made a quorum: a client may know of that.       *)
HGather(n, q) ==
    /\ Gather(n, q)
    /\ votes' = [votes EXCEPT ![n] = { b \in @ : Chosen(b) }]
    /\ UNCHANGED <<lineage, observed, attemptStart, start, readStart,
                   responses, readResponses, collected>>

-----------------------------------------------------------------------------
(* Quorum reads. *)

HReadBegins(q) ==
    /\ q \notin DOMAIN readStart
    /\ readStart' = readStart @@ (q :> observed)
    /\ UNCHANGED <<vars, votes, lineage, observed, attemptStart, start,
                   responses, readResponses, collected>>

HReport(r, q) ==
    /\ q \in DOMAIN readStart
    /\ q \notin DOMAIN readResponses
    /\ Report(r, q)
    /\ UNCHANGED history

(* A read that finds nothing reflects all that was deleted and forgotten by then. *)
Gone ==
    CHOOSE n \in {0} \cup { Len(line) : line \in collected } :
        \A line \in collected : Len(line) <= n

HRead(q, counted, b) ==
    /\ q \notin DOMAIN readResponses
    /\ Read(q, counted, b)
    /\ readResponses' = readResponses @@
           (q :> [ballot |-> b, generation |-> IF b = None THEN Gone ELSE HeadAt(b).generation])
    /\ observed' = Max(observed, HeadAt(b).generation)
    /\ UNCHANGED <<votes, lineage, attemptStart, start, readStart, responses, collected>>

-----------------------------------------------------------------------------
(* The acceptors keep their promises, and agree. *)

PromiseKept == \A r \in group.replicas : accepted[r] <= promised[r]

OneHeadABallot ==
    \A r \in group.replicas : accepted[r] # None => head[r] = proposed[accepted[r]].head

(* A chosen head is part of every later proposal's past: nothing chosen is ever *)
(* overwritten unseen.  Or it is in the past of something that was forgotten,   *)
(* and the later proposal continues after that, above all its generations.      *)
IsPrefix(s, t) == Len(s) <= Len(t) /\ \A i \in 1..Len(s) : s[i] = t[i]

IsPast(line, later) ==
    \/ IsPrefix(line, later)
    \/ \E forgotten \in collected : IsPrefix(line, forgotten) /\ Len(forgotten) <= GapOf(later)

Agreement ==
    \A b \in DOMAIN proposed : Chosen(b) =>
        \A later \in DOMAIN proposed : later > b => IsPast(lineage[b], lineage[later])

(* Generations are 1, 2, 3... along the writes of a  *)
(* head, including those that were forgotten before. *)
GenerationChain == \A b \in DOMAIN proposed : proposed[b].head.generation = Len(lineage[b])

-----------------------------------------------------------------------------
(* What clients are answered. *)

(* What was acknowledged is chosen, so it is never on a     *)
(* minority of replicas alone; with Agreement, it survives. *)
AcknowledgedIsChosen == \A response \in responses : Chosen(response.ballot)

(* An answer is never older than what any client had seen before the operation began. *)
ResponsesAreFresh == \A response \in responses : response.generation >= start[response.ballot]

ReadsAreChosen ==
    \A q \in DOMAIN readResponses : readResponses[q].ballot = None \/ Chosen(readResponses[q].ballot)

ReadsAreFresh == \A q \in DOMAIN readResponses : readResponses[q].generation >= readStart[q]

(* A write id takes effect once, however often and wherever it is retried, as  *)
(* long as the head remembers it, and until the path is deleted and forgotten. *)
WritesOnce ==
    \A b \in DOMAIN proposed : \A i, j \in 1..Len(lineage[b]) :
        (i # j /\ lineage[b][i] # Gap) => lineage[b][i].write # lineage[b][j].write

-----------------------------------------------------------------------------
(* What writes do.  The versions that a lineage leaves are defined here without *)
(* applying its writes in order: a version exists from the write that made it   *)
(* until a delete names it or, for the null version, until another one is made. *)
IdOf(line, i) == IF line[i].versioned THEN i ELSE NullVersion

Survives(line, i, last) ==
    /\ Makes(line[i])
    /\ \A j \in (i + 1)..last :
           /\ ~(line[j].operation = "delete" /\ line[j].version = IdOf(line, i))
           /\ ~(Makes(line[j]) /\ IdOf(line, j) = IdOf(line, i))

Surviving(line, last) == { i \in 1..last : Survives(line, i, last) }

VersionsAreExact ==
    \A b \in DOMAIN proposed :
        LET line == lineage[b]
            made == Surviving(line, Len(line))
            Place(i) == Cardinality({ j \in made : j <= i })
            versions == proposed[b].head.versions
        IN  /\ Len(versions) = Cardinality(made)
            /\ \A i \in made :
                   /\ versions[Place(i)].id = IdOf(line, i)
                   /\ versions[Place(i)].deleted = (line[i].operation = "mark")
                   /\ ~versions[Place(i)].deleted => versions[Place(i)].etag = line[i].etag

(* A path is forgotten only if none of its versions is left. *)
ForgottenWasDeleted == \A line \in collected : Surviving(line, Len(line)) = {}

(* The condition of a write holds, when it takes effect, for the version that *)
(* it applies to: the newest one, or the one that it names.  0 is for none.   *)
MadeBy(line, i) ==
    LET made == { j \in Surviving(line, i - 1) : Makes(line[i]) \/ IdOf(line, j) = line[i].version }
    IN  IF made = {} THEN 0 ELSE CHOOSE j \in made : \A other \in made : other <= j

ConditionsAreExact ==
    \A b \in DOMAIN proposed : \A i \in 1..Len(lineage[b]) :
        LET change == lineage[b][i]
            maker == MadeBy(lineage[b], i)
            wasThere == maker > 0 /\ lineage[b][maker].operation = "put"
        IN  /\ change.condition = "absent" => ~wasThere
            /\ change.condition = "exists" => wasThere
            /\ change.condition = "etag_is" =>
                   wasThere /\ lineage[b][maker].etag = change.wantedEtag
            /\ change.condition = "etag_is_not" =>
                   ~wasThere \/ lineage[b][maker].etag # change.wantedEtag
            /\ change.condition = "generation_is" =>
                   change.wantedGeneration = IF i - 1 = GapOf(lineage[b]) THEN 0 ELSE i - 1

-----------------------------------------------------------------------------
Promises ==
    /\ PromiseKept
    /\ OneHeadABallot
    /\ Agreement
    /\ GenerationChain
    /\ AcknowledgedIsChosen
    /\ ResponsesAreFresh
    /\ ReadsAreChosen
    /\ ReadsAreFresh
    /\ WritesOnce
    /\ VersionsAreExact
    /\ ForgottenWasDeleted
    /\ ConditionsAreExact
=============================================================================
