------------------------------ MODULE Register ------------------------------
(***************************************************************************)
(* One path's head, as a register that is replicated on a few nodes and    *)
(* changed by compare-and-set through quorums, in the style of CASPaxos.   *)
(* There is no log and no leader: any node may coordinate, and ballots     *)
(* decide between two that do so at once.                                  *)
(*                                                                         *)
(* `Spec` is the protocol without a bound.  RegisterPromises says what     *)
(* clients may rely on, RegisterMC has bounded models for TLC, and         *)
(* RegisterTrace replays what a cluster really did through the same        *)
(* actions.  impl/protocol has a function for each (see impl/README.md).   *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Other paths.  Nothing is atomic across two paths, and no action      *)
(*    reads another path's state, so each path behaves as if it were       *)
(*    alone.  Where several must agree, that is a protocol of its own      *)
(*    (Bucket).                                                            *)
(*  - Bodies.  An etag stands for the content.  A head is proposed only    *)
(*    after a write quorum has stored each part that it names, and parts   *)
(*    never change, so any node that has the head can find the body.       *)
(*  - Request messages.  Promise and Accept are enabled for every ballot   *)
(*    ever used, at any time and any number of times.  So a request may    *)
(*    arrive late, twice, out of order, or never.                          *)
(*  - Most replies.  Only the last reply of each acceptor to each          *)
(*    coordinator is kept, because a coordinator looks only at replies to  *)
(*    its newest ballot.  A lost reply is one that is never looked at.     *)
(*  - Time.  No step waits for a clock, so the protocol is safe at any     *)
(*    speed.  Time-outs only decide which step is taken next.              *)
(***************************************************************************)
EXTENDS Heads, FiniteSets, TLC

CONSTANTS
    Node,          \* the nodes of the cluster: 1..N
    BallotBase     \* a ballot is round * BallotBase + node

ASSUME NodesAreNumbers == Node = 1..Cardinality(Node)
ASSUME BallotsAreUnique == BallotBase \in Nat /\ \A n \in Node : n < BallotBase

VARIABLES
    group,         \* the register's replica set; no action changes it (a variable, so that one TLC
                   \* replays many registers)
    promised,      \* [Node -> ballot]  durable: no lower ballot is accepted any more
    accepted,      \* [Node -> ballot]  durable: the ballot of `head`
    head,          \* [Node -> Head]    durable: the value accepted last
    used,          \* [Node -> ballot]  the highest ballot a coordinator ever used here; rounds are
                   \* reserved durably in blocks
    proposed,      \* ballot -> [head, next]: every request to accept ever sent
    reply,         \* [Node -> [Node -> State]]: reply[c][r] is the last reply of acceptor r to
                   \* coordinator c
    reads,         \* read id -> [replica -> set of reports]: what each replica has reported to each
                   \* read so far
    disk           \* [Node -> Disk]: which disk each node is on, and whether it has yet to recover
                   \* what it lost with the one before; only Healing changes it

vars == <<group, promised, accepted, head, used, proposed, reply, reads, disk>>

-----------------------------------------------------------------------------
(* Ballots.  None is below all; a claim has round 0, all others a round of at least 1. *)

None == 0
BallotOf(round, c) == round * BallotBase + c
Owner(b) == b % BallotBase
Claiming(b) == None < b /\ b < BallotBase
Max(a, b) == IF a >= b THEN a ELSE b
Min(a, b) == IF a <= b THEN a ELSE b
Most(numbers) == CHOOSE b \in numbers : \A other \in numbers : other <= b

(* The ballots that coordinators may use, besides claims, and the *)
(* names of quorum reads.  Models replace both sets by small      *)
(* ones.                                                          *)
Ballot == Nat
ReadId == Nat

(* How many replicas are sure to include one of every quorum of this size. *)
Overlapping(quorum) == Cardinality(group.replicas) - quorum + 1

(* Any write quorum and any read quorum share a node.  Where a write needs all   *)
(* replicas, one would do for that.  But if its disk is lost, nobody else knows  *)
(* what it has promised, and it could never come back (Healing).  So there are   *)
(* two, which costs nothing: the write needs both anyway.                        *)
ReadQuorum == Max(Overlapping(group.writeQuorum), Min(2, Cardinality(group.replicas)))

-----------------------------------------------------------------------------
(* Replies.  Whatever the request, an acceptor answers with its state after    *)
(* the step.  So an acceptor that accepted a request with `next` has, with the *)
(* same reply, promised `next`: the coordinator may propose again at once.     *)

NoReply == [promised |-> None, accepted |-> None, head |-> NoHead]

(* Of the counted replies, the head with the highest accepted ballot: the only one  *)
(* that may have been chosen.  If none has accepted anything, their heads show how  *)
(* many generations were forgotten here (Healing), and the highest number is right. *)
Older(one, other) ==
    \/ one.accepted < other.accepted
    \/ one.accepted = other.accepted /\ one.head.generation <= other.head.generation

Found(c, counted) ==
    LET r == CHOOSE r \in counted : \A s \in counted : Older(reply[c][s], reply[c][r])
    IN  reply[c][r].head

(* The head that an acceptor reports: none, if it has accepted nothing. *)
Shown(r) == IF accepted[r] = None THEN NoHead ELSE head[r]

(* A node's disk generation is 1 on its first disk, and 2 on the next one.  A node that is  *)
(* `behind` has lost what it had promised and accepted, and does not vote until it has      *)
(* recovered; `fencedBy` are the nodes that have discarded what it reported in its previous *)
(* disk generation.  `epoch` rises once all have: reads count only what it has reported     *)
(* since then.  `gatherings` are the reads with which it is recovering.                     *)
FirstDisk == [generation |-> 1, behind |-> FALSE, fencedBy |-> {}, epoch |-> 0, gatherings |-> {}]

MayVote(r) == r \in group.replicas /\ ~disk[r].behind

FencedByAll(n) == disk[n].fencedBy = Node \ {n}

-----------------------------------------------------------------------------
(* Before anything has happened to the path. *)

InitWith(replicas, preferred, writeQuorum) ==
    /\ group = [replicas |-> replicas, preferred |-> preferred, writeQuorum |-> writeQuorum]
    /\ promised = [n \in Node |-> None]
    /\ accepted = [n \in Node |-> None]
    /\ head = [n \in Node |-> NoHead]
    /\ used = [n \in Node |-> None]
    /\ proposed = <<>>
    /\ reply = [c \in Node |-> [r \in Node |-> NoReply]]
    /\ reads = <<>>
    /\ disk = [n \in Node |-> FirstDisk]

Init ==
    \E replicas \in (SUBSET Node) \ {{}} :
        \E preferred \in replicas, writeQuorum \in 1..Cardinality(replicas) :
            InitWith(replicas, preferred, writeQuorum)

-----------------------------------------------------------------------------
(* The coordinator's steps. *)

(* Begin an attempt at a fresh ballot.  It must be fresh across restarts too; otherwise, *)
(* two proposals could share a ballot.  A node on a new disk does not know which ballots *)
(* it has used, so it takes rounds that none of its earlier disk generations can have    *)
(* used.                                                                                 *)
Prepare(c, b) ==
    /\ Owner(b) = c
    /\ ~Claiming(b)
    /\ b > used[c]
    /\ b \notin DOMAIN proposed
    /\ disk[c].behind => FencedByAll(c)
    /\ used' = [used EXCEPT ![c] = b]
    /\ UNCHANGED <<group, promised, accepted, head, proposed, reply, reads, disk>>

(* Propose, once a read quorum has promised this ballot: by answering a prepare, or by *)
(* accepting with it as `next`.  A quorum, because only then can no lower ballot still *)
(* be chosen behind our back; the head of the highest accepted ballot, because that    *)
(* one may be chosen already; once for each ballot, because a ballot names one head.   *)
Propose(c, b, next, counted, change) ==
    /\ b # None /\ b = used[c]
    /\ b \notin DOMAIN proposed
    /\ counted \subseteq group.replicas
    /\ Cardinality(counted) >= ReadQuorum
    /\ \A r \in counted : reply[c][r].promised = b
    /\ next = None \/ (Owner(next) = c /\ next > b)
    /\ proposed' = proposed @@ (b :> [head |-> Apply(change, Found(c, counted)), next |-> next])
    /\ used' = [used EXCEPT ![c] = Max(b, next)]
    /\ UNCHANGED <<group, promised, accepted, head, reply, reads, disk>>

(* The first proposal of a register, in one round trip.  Nothing is below the claim's ballot, *)
(* so a prepare would find nothing.  The claimant's own acceptor makes sure that the ballot   *)
(* is used only once: it accepts in the same durable step, from its initial state, before any *)
(* other replica is asked.  A node on a new disk does not know whether it has claimed before. *)
Claim(c, b, next, change) ==
    /\ c = group.preferred
    /\ Claiming(b) /\ Owner(b) = c
    /\ disk[c].generation = 1
    /\ promised[c] = None
    /\ next = None \/ (Owner(next) = c /\ next > Max(b, used[c]))
    /\ proposed' = proposed @@ (b :> [head |-> Apply(change, NoHead), next |-> next])
    /\ promised' = [promised EXCEPT ![c] = Max(b, next)]
    /\ accepted' = [accepted EXCEPT ![c] = b]
    /\ head' = [head EXCEPT ![c] = Apply(change, NoHead)]
    /\ used' = [used EXCEPT ![c] = Max(@, Max(b, next))]
    /\ reply' = [reply EXCEPT ![c][c] =
           [promised |-> Max(b, next), accepted |-> b, head |-> Apply(change, NoHead)]]
    /\ UNCHANGED <<group, reads, disk>>

(* Respond to the client: a write quorum has accepted, durably. *)
Acknowledge(c, b, counted) ==
    /\ b \in DOMAIN proposed
    /\ Owner(b) = c
    /\ counted \subseteq group.replicas
    /\ Cardinality(counted) >= group.writeQuorum
    /\ \A r \in counted : reply[c][r].accepted = b
    /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* The acceptor's steps. *)

(* A reply to a coordinator that has lost its disk since it asked is dropped. *)
Replied(r, b, state) == IF b <= used[Owner(b)] THEN [reply EXCEPT ![Owner(b)][r] = state] ELSE reply

(* Promise: from now on, nothing below b is accepted here.  If a coordinator *)
(* has lost its disk, `used` no longer shows what it asked for before.       *)
Promise(r, b) ==
    /\ MayVote(r)
    /\ b <= used[Owner(b)] \/ disk[Owner(b)].generation > 1
    /\ b > promised[r]
    /\ promised' = [promised EXCEPT ![r] = b]
    /\ reply' = Replied(r, b, [promised |-> b, accepted |-> accepted[r], head |-> head[r]])
    /\ UNCHANGED <<group, accepted, head, used, proposed, reads, disk>>

(* Accept what was proposed at b, and promise the `next` that the proposal asked for. *)
Accept(r, b) ==
    /\ MayVote(r)
    /\ b \in DOMAIN proposed
    /\ b >= promised[r]
    /\ promised' = [promised EXCEPT ![r] = Max(b, proposed[b].next)]
    /\ accepted' = [accepted EXCEPT ![r] = b]
    /\ head' = [head EXCEPT ![r] = proposed[b].head]
    /\ reply' = Replied(r, b,
           [promised |-> Max(b, proposed[b].next), accepted |-> b, head |-> proposed[b].head])
    /\ UNCHANGED <<group, used, proposed, reads, disk>>

(* Adopt what another replica has accepted: how a replica that was away catches up, *)
(* without the original coordinator and without a ballot of its own.  It is as if   *)
(* the accept request had arrived late, and its reply were lost.  So no coordinator *)
(* may count it as a promise of `next`, and none is made.  A replica must not adopt *)
(* below its promise, and so not below what it has accepted: that would undo what   *)
(* came later, or accept a ballot after promising a coordinator not to.             *)
Adopt(r, b) ==
    /\ MayVote(r)
    /\ b \in DOMAIN proposed
    /\ promised[r] <= b
    /\ promised' = [promised EXCEPT ![r] = b]
    /\ accepted' = [accepted EXCEPT ![r] = b]
    /\ head' = [head EXCEPT ![r] = proposed[b].head]
    /\ UNCHANGED <<group, used, proposed, reply, reads, disk>>

(* Refuse, because a ballot as high (for a prepare) or  *)
(* higher (for an accept) is promised; nothing changes. *)
Refuse(r, step, b) ==
    /\ MayVote(r)
    /\ b <= promised[r]
    /\ step = "accept" => b < promised[r]
    /\ UNCHANGED vars

(* The newest proposal up to a ballot whose head has no versions, and so may be forgotten. *)
NewestTombstone(limit) ==
    Most({None} \cup { b \in DOMAIN proposed : b <= limit /\ proposed[b].head.versions = <<>> })

(* Report to a read what is accepted here; if nothing is, how many generations there were.  The *)
(* promise matters only where a head is or may be forgotten.  A request that arrives twice is   *)
(* answered twice, perhaps differently.  The read may count either answer, as each was true     *)
(* after the read began.                                                                        *)
(*                                                                                              *)
(* `epoch` and `passed` are not sent.  They say when the report was made: since which recovery  *)
(* of the disk, and after the proposal of which tombstone (Collect, in Healing).                *)
ReportOf(r) ==
    [accepted   |-> accepted[r],
     promised   |-> IF accepted[r] = None \/ head[r].versions = <<>> THEN promised[r] ELSE None,
     generation |-> IF accepted[r] = None THEN head[r].generation ELSE 0,
     epoch      |-> disk[r].epoch,
     passed     |-> IF accepted[r] = None THEN NewestTombstone(promised[r]) ELSE None]

Reports(q) == IF q \in DOMAIN reads THEN reads[q] ELSE <<>>
ReportsBy(r, q) == IF r \in DOMAIN Reports(q) THEN reads[q][r] ELSE {}

Report(r, q) ==
    /\ MayVote(r)
    /\ reads' = (q :> ((r :> ReportsBy(r, q) \cup {ReportOf(r)}) @@ Reports(q))) @@ reads
    /\ UNCHANGED <<group, promised, accepted, head, used, proposed, reply, disk>>

(* A process dies and comes back: durable state is unchanged, *)
(* and the replies that it had collected are gone.            *)
Restart(n) ==
    /\ reply' = [reply EXCEPT ![n] = [r \in Node |-> NoReply]]
    /\ UNCHANGED <<group, promised, accepted, head, used, proposed, reads, disk>>

-----------------------------------------------------------------------------
(* A read in one round trip: enough replicas report the same accepted ballot.  As many as a write *)
(* quorum, so that its head is chosen; as many as a read quorum, so that nothing newer can have   *)
(* been chosen before the read began.  A vote that was lost with its disk may no longer count:    *)
(* once the node is back, it votes for other heads.                                               *)
Read(q, counted, b) ==
    /\ q \in DOMAIN reads
    /\ counted \subseteq DOMAIN reads[q]
    /\ Cardinality(counted) >= Max(group.writeQuorum, ReadQuorum)
    /\ \A r \in counted : \E report \in reads[q][r] :
           report.accepted = b /\ report.epoch = disk[r].epoch
    /\ UNCHANGED vars

HeadAt(b) == IF b = None THEN NoHead ELSE proposed[b].head

-----------------------------------------------------------------------------
Next ==
    \/ \E c \in Node, b \in Ballot : Prepare(c, b)
    \/ \E c \in Node, next \in Ballot \cup {None}, change \in Change :
           \/ Claim(c, c, next, change)
           \/ \E counted \in SUBSET group.replicas : Propose(c, used[c], next, counted, change)
    \/ \E c \in Node, b \in DOMAIN proposed, counted \in SUBSET group.replicas :
           Acknowledge(c, b, counted)
    \/ \E r \in Node, b \in Ballot : Promise(r, b)
    \/ \E r \in Node, b \in DOMAIN proposed : Accept(r, b) \/ Adopt(r, b)
    \/ \E r \in Node, step \in {"prepare", "accept"}, b \in Ballot : Refuse(r, step, b)
    \/ \E r \in Node, q \in ReadId : Report(r, q)
    \/ \E q \in DOMAIN reads, counted \in SUBSET Node, b \in DOMAIN proposed \cup {None} :
           Read(q, counted, b)
    \/ \E n \in Node : Restart(n)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
    /\ group \in [replicas : SUBSET Node, preferred : Node, writeQuorum : Nat]
    /\ promised \in [Node -> Nat]
    /\ accepted \in [Node -> Nat]
    /\ head \in [Node -> AnyHead]
    /\ used \in [Node -> Nat]
    /\ \A b \in DOMAIN proposed : b \in Nat /\ proposed[b] \in [head : AnyHead, next : Nat]
    /\ reply \in [Node -> [Node -> [promised : Nat, accepted : Nat, head : AnyHead]]]
    /\ \A q \in DOMAIN reads : \A r \in DOMAIN reads[q] :
           reads[q][r] \subseteq [accepted : Nat, promised : Nat, generation : Nat, epoch : Nat, passed : Nat]
    /\ disk \in [Node -> [generation : Nat, behind : BOOLEAN, fencedBy : SUBSET Node, epoch : Nat,
                          gatherings : SUBSET DOMAIN reads]]

THEOREM EachVariableHasItsType == Spec => []TypeOK
=============================================================================
