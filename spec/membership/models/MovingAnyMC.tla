----------------------------- MODULE MovingAnyMC ----------------------------
(***************************************************************************)
(* Every step of MovingRegister, with all small arguments, and what is     *)
(* promised.  A slot moves from node 1 to node 2.                          *)
(***************************************************************************)
EXTENDS MovingRegister

CONSTANTS
    Forgotten,      \* the ballot of a deletion that replicas may collect, or None
    ClaimsIn,       \* the epochs in which the path may be claimed
    PreparesIn,     \* the epochs in which other attempts may begin
    Returning,      \* the nodes that may restart in an earlier epoch
    Losing,         \* the nodes that may lose a disk
    ReportsMax      \* for each read

VARIABLES
    returned,       \* history: the ballots whose heads clients may have been given
    readStart       \* history: read id -> `returned` at its first report

history == <<returned, readStart>>

Move == 1

ViewIn(epoch) ==
    [epoch |-> epoch, move |-> IF epoch = Move THEN Move ELSE 0, serving |-> Node, first |-> 1,
     source |-> Side({IF epoch > Move THEN 2 ELSE 1}, 1), target |-> Side({IF epoch < Move THEN 1 ELSE 2}, 1)]

Decided == { ViewIn(epoch) : epoch \in 0..2 }

(* Nodes may also try to skip the move. *)
MCView == Decided \cup {[ViewIn(2) EXCEPT !.epoch = Move]}
Quorums == (SUBSET {1, 2}) \ {{}}
MCGroup == { Exactly(counted) : counted \in Quorums \cup {Node} }
Arrival == [node |-> 2, move |-> Move]

(* The ballot is also the id of the write, so `recent` lists all writes that a head includes. *)
ChangeAt(b) ==
    IF b = Forgotten THEN Traced(Plain("delete", b, NoEtag))
    ELSE [Traced(Plain("put", b, 1)) EXCEPT !.held = <<NullVersion>>]

MCChange == { ChangeAt(b) : b \in Ballot }

InitAmong(views, receives) ==
    /\ MovingInitFor(Node, 1, Cardinality(Node), ViewIn(0), views, receives, [n \in Node |-> 0])
    /\ returned = {}
    /\ readStart = <<>>

(* An Acknowledge or a Read changes little, so this asks whether the step could be one. *)
Returns(b) ==
    \E c \in Node, counted \in Quorums :
        MovingAcknowledge(c, b, counted) \/ \E q \in DOMAIN reads : MovingRead(c, q, counted, b)

History ==
    /\ returned' = IF answered' # <<>> /\ UNCHANGED vars
                   THEN returned \cup { b \in DOMAIN proposed \ returned : Returns(b) } ELSE returned
    /\ readStart' = readStart @@ [q \in DOMAIN reportedIn' |-> returned]

AnySteps == [][MovingNext /\ History]_<<movingVars, history>>

AnySpec == InitAmong(Decided, {Arrival}) /\ AnySteps

(* The cluster decides on any of the views, and the receiver never gets the slot. *)
StalledSpec == (\E views \in SUBSET MCView : InitAmong(views, {})) /\ AnySteps

(* A group with fewer nodes is of use only if these have answers to count. *)
HaveAnswered(nodes) ==
    \/ \E c \in Node : HaveReplied(nodes, c, view[c]) /\ IsQuorum(view[c], nodes, BothSize)
                       /\ \A r \in nodes : reply[c][r] # NoReply
    \/ \E q \in DOMAIN reads : nodes \subseteq DOMAIN reads[q]

IsSmall ==
    /\ \A c \in Node : used[c] # None => began[c].epoch \in IF Claiming(used[c]) THEN ClaimsIn ELSE PreparesIn
    /\ group = Exactly(Node) \/ HaveAnswered(group.replicas)
    /\ Cardinality(received) <= disk[2].generation + IF Forgotten = None THEN 0 ELSE 1
    /\ past[2].kept = 0
    /\ \A n \in Node : Claiming(promised[n]) => accepted[n] # None
    /\ \A b \in DOMAIN proposed \ {Forgotten} : LastWrite(HeadAt(b)) = b
    /\ \A n \in Node \ Returning : view[n].epoch = past[n].entered
    /\ \A n \in Node : disk[n].generation <= IF n \in Losing THEN 2 ELSE 1
    /\ \A q \in DOMAIN reportedIn : Cardinality(reportedIn[q]) <= ReportsMax

(* Further bounds for the larger models. *)
AsksOnlyReplicas == \A c \in Node : \A r \in Node \ NodesOf(began[c]) : reply[c][r] = NoReply

ReadFollowsResponse == \A q \in DOMAIN readStart : readStart[q] # {}

ReadServesRecovery ==
    /\ disk[2].generation > 1 => past[2].entered >= Move
    /\ \A q \in DOMAIN reportedIn : \A each \in reportedIn[q] : each.node = 1
    /\ \A q \in DOMAIN reportedIn : \A each \in reportedIn[q] : each.accepted = None

ReadServesCollection ==
    /\ \A q \in DOMAIN reportedIn : \A each \in reportedIn[q] : each.accepted = Forgotten /\ each.node = 1
    /\ forgotten = NothingForgotten => past[1].entered = 0 /\ past[2].entered = 0 /\ promised[2] = None
    /\ \A q \in DOMAIN readStart : readStart[q] = Ballot
    /\ \A b \in DOMAIN proposed : proposed[b].next = None /\ (b = Forgotten) = (HeadAt(b).versions = <<>>)

(* A Restart only discards replies, which a coordinator need not count anyway. *)
KeepsReplies == disk' = disk => \A c, r \in Node : reply'[c][r] = NoReply => reply[c][r] = NoReply

(* Values that cannot matter with one move do not distinguish states. *)
Essence ==
    LET BeforeMove(highest) == IF 0 \in DOMAIN highest THEN highest[0] ELSE None
        Own(n) == IF n \in Returning THEN past[n] ELSE [past[n] EXCEPT !.voted = 0, !.kept = (@ >= Move)]
    IN  <<vars, view, began, gathered, [n \in Node |-> Own(n)], HasVotedAfter(2, ViewIn(Move)),
          [n \in Losing |-> past[n].voted], repliedIn, reportedIn, received,
          BeforeMove(required), BeforeMove(answered), epochs, returned, readStart, forgotten>>

-----------------------------------------------------------------------------
(* Once a deletion is collected, the path begins again with an empty head.  That head stands    *)
(* for the deletion and the writes before it.                                                   *)
WritesIn(h) ==
    LET deleted == Members(HeadAt(forgotten.accepted).recent)
    IN  Members(h.recent) \cup IF Members(h.recent) \cap deleted = {} THEN deleted ELSE {}

Includes(h, b) == Members(HeadAt(b).recent) \subseteq WritesIn(h)

(* Whatever their epochs, no proposal overwrites unseen a head that a client was given. *)
ProposalsAgree ==
    \A b \in returned, later \in DOMAIN proposed : later > b => Includes(HeadAt(later), b)

(* The target has every such head once it has seen the move finish.  Until then the source has, *)
(* unless it has seen the move finish and the Receive takes place.                              *)
Keepers ==
    IF epochs[past[2].entered].source.replicas = {2} THEN {2}
    ELSE IF past[1].entered > Move /\ Arrival \in arrivals THEN {} ELSE {1}

ReturnedWritesSurvive == \A b \in returned, r \in Keepers : disk[r].behind \/ Includes(head[r], b)

(* A read includes every head that a client had been given before the read began. *)
ReadsStayFresh ==
    \A q \in DOMAIN readStart, b \in DOMAIN proposed \cup {None} :
        (\E earlier \in readStart[q] : ~Includes(HeadAt(b), earlier)) =>
            \A c \in Node, counted \in Quorums : ~ENABLED MovingRead(c, q, counted, b)

THEOREM AMovingRegisterKeepsItsWrites ==
    AnySpec => [](ProposalsAgree /\ ReturnedWritesSurvive /\ ReadsStayFresh)
=============================================================================
