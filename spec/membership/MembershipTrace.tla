--------------------------- MODULE MembershipTrace --------------------------
(***************************************************************************)
(* Replays the paths of a cluster whose membership has changed.  PathTrace *)
(* compares each event with the state, as in any other cluster, and the    *)
(* step must also be an action of MovingRegister.  If that action needs    *)
(* another replica set, a Regroup step comes first.                        *)
(*                                                                         *)
(* An accepted trace is a behaviour of MovingSpec and of TieringSpec: see  *)
(* `refines` in manifest.toml.                                             *)
(*                                                                         *)
(* What MovingRegister chooses in advance is read from the whole trace.    *)
(*                                                                         *)
(* A piece of a run resumes a state of this module, or one of PathTrace if *)
(* the membership changes for the first time.  A piece with an Enter must  *)
(* have every event that happened before it in real time.                  *)
(***************************************************************************)
EXTENDS PathTrace, MovingRegister

VARIABLE
    isReady        \* Regroup was taken for the next event

All(kind) == { e \in { Traces[trace][i] : i \in 1..Len(Traces[trace]) } : Kind(e) = kind }

ViewOf(e) ==
    [epoch |-> Enter_epoch(e), move |-> Enter_move(e), serving |-> Enter_serving(e),
     first |-> Enter_first(e),
     source |-> Side(Enter_source(e), Enter_source_quorum(e)),
     target |-> Side(Enter_target(e), Enter_target_quorum(e))]

(* No slot moves in epoch 1.  A trace may end before that, as the checker's canary does. *)
(* Pieces may begin in a later epoch, whose members they do not show.                   *)
FirstView ==
    LET entered == { e \in All(K_Enter) : IsPiece \/ Enter_epoch(e) = 1 }
        e == CHOOSE e \in entered : \A other \in entered : Enter_epoch(e) <= Enter_epoch(other)
        AtStart(serving, first, side) ==
            [epoch |-> 0, move |-> 0, serving |-> serving, first |-> first, source |-> side, target |-> side]
    IN  IF entered = {} THEN AtStart(Node, group.preferred, Side(group.replicas, group.writeQuorum))
        ELSE AtStart(IF Enter_epoch(e) = 1 THEN Enter_founders(e) ELSE {}, Enter_first(e), ViewOf(e).source)

Views == { ViewOf(e) : e \in All(K_Enter) }

(* A piece may lack the last events of a node that has left the cluster since. *)
Arrivals(views) ==
    LET HasLeft(n, v) == IsPiece /\ \E later \in views : later.epoch > v.epoch /\ n \notin later.serving
    IN  { [node |-> Receive_node(e), move |-> Receive_move(e)] : e \in All(K_Receive) }
            \cup UNION { [node : { n \in Receivers(v) : HasLeft(n, v) }, move : {v.move}] : v \in views }

(* For the same reason, a piece may lack a CountFences, because it omits an event whose causes  *)
(* it lacks.  This is the latest move for which that may have happened to the node n.           *)
FencedUnseen(n) ==
    LET ended == { Receive_move(e) : e \in { each \in All(K_Receive) : Receive_node(each) = n } }
        seen == { CountFences_move(e) : e \in { each \in All(K_CountFences) : CountFences_node(each) = n } }
    IN  IF IsPiece THEN Most({0} \cup (ended \ seen)) ELSE 0

-----------------------------------------------------------------------------
GroupFor(e) ==
    CASE Kind(e) = K_Prepare     -> OfSource(view[Prepare_node(e)])
      [] Kind(e) = K_Read        -> OfSource(view[Read_node(e)])
      [] Kind(e) = K_Claim       -> Group(Claim_replicas(e), epochs[0].first, Claim_write_quorum(e))
      [] Kind(e) = K_Propose     -> Exactly(Propose_counted(e))
      [] Kind(e) = K_Acknowledge -> Exactly(Acknowledge_counted(e))
      [] Kind(e) = K_Collect     -> Exactly(Collect_counted(e))
      [] Kind(e) = K_Rejoin -> Recovering(Rejoin_node(e), began[Rejoin_node(e)], Rejoin_counted(e))
      [] Kind(e) = K_Back   -> Recovering(Back_node(e), gathered[Back_node(e)], Back_counted(e))
      [] OTHER              -> Exactly(Node)

NeedsRegroup(e) == group # GroupFor(e) \/ \E n \in Node : IsNewlyFenced(n)

-----------------------------------------------------------------------------
(* The action of MovingRegister for an event that PathTrace replays. *)
InItsEpoch(e) ==
    \/ Kind(e) = K_Accept /\ MovingAccept(Accept_node(e), Accept_ballot(e))
    \/ Kind(e) = K_Report /\ MovingReport(Report_node(e), Report_read(e))
    \/ Kind(e) = K_Read /\ MovingRead(Read_node(e), Read_read(e), Read_counted(e), Read_accepted(e))
    \/ /\ Kind(e) = K_Acknowledge
       /\ MovingAcknowledge(Acknowledge_node(e), Acknowledge_ballot(e), Acknowledge_counted(e))
    \/ /\ Kind(e) = K_Propose
       /\ MovingPropose(Propose_node(e), Propose_ballot(e), Propose_next(e), Propose_counted(e), ProposeChange(e))
    \/ Kind(e) = K_Promise /\ MovingPromise(Promise_node(e), Promise_ballot(e))
    \/ Kind(e) = K_Prepare /\ MovingPrepare(Prepare_node(e), Prepare_ballot(e))
    \/ Kind(e) = K_Claim /\ MovingClaim(Claim_node(e), Claim_ballot(e), ClaimNext(e), ClaimChange(e))
    \/ Kind(e) = K_PromiseNext /\ MovingPromise(PromiseNext_node(e), PromiseNext_ballot(e))
    \/ Kind(e) = K_Adopt /\ MovingAdopt(Adopt_node(e), Adopt_ballot(e))
    \/ Kind(e) = K_Floor /\ MovingFloor(Floor_node(e), Floor_ballot(e), Floor_generation(e))
    \/ /\ Kind(e) = K_Collect
       /\ MovingCollect(Collect_node(e), Collect_read(e), Collect_was_accepted(e), Collect_counted(e))
    \/ Kind(e) = K_Restart /\ MovingRestart(Restart_node(e))
    \/ Kind(e) = K_RestartWithoutDisk /\ MovingRestart(RestartWithoutDisk_node(e))
    \/ Kind(e) = K_Lose /\ MovingLose(Lose_node(e))
    \/ Kind(e) = K_FenceDisk /\ MovingFenceDisk(FenceDisk_node(e), FenceDisk_of(e))
    \/ Kind(e) = K_Notify /\ MovingReport(Notify_node(e), Notify_read(e))
    \/ Kind(e) = K_Rejoin /\ MovingRejoin(Rejoin_node(e), Rejoin_ballot(e), Rejoin_counted(e))
    \/ Kind(e) = K_Back /\ MovingBack(Back_node(e), Back_read(e), Back_counted(e))

ActionKinds ==
    { K_Accept, K_Report, K_Read, K_Acknowledge, K_Propose, K_Promise, K_Prepare, K_Claim, K_Adopt, K_Floor,
      K_Collect, K_Restart, K_RestartWithoutDisk, K_Lose, K_FenceDisk, K_Notify, K_Rejoin, K_Back, K_PromiseNext }

PathStep(e) ==
    /\ TraceNext
    /\ IF Kind(e) \in ActionKinds /\ ~SaysNothingNew(e) THEN InItsEpoch(e) ELSE UNCHANGED movingVars

-----------------------------------------------------------------------------
ReplayEnter(e) ==
    /\ Enter(Enter_node(e), ViewOf(e))
    /\ UNCHANGED tieringVars

ReplayFenceMove(e) ==
    /\ FenceMove(FenceMove_node(e), FenceMove_epoch(e))
    /\ UNCHANGED tieringVars

ReplayCountFences(e) ==
    /\ CountFences(CountFences_node(e), CountFences_move(e), CountFences_counted(e))
    /\ UNCHANGED tieringVars

ReplayCopy(e) ==
    LET n == Copy_node(e)
        b == Copy_ballot(e)
    IN
    /\ Copy_was_promised(e) = promised[n]
    /\ Copy_was_accepted(e) = accepted[n]
    /\ Copy_was_generation(e) = Shown(n).generation
    /\ b \in DOMAIN proposed
    /\ Copy_generation(e) = proposed[b].head.generation
    /\ Copy_etag(e) = Etag(proposed[b].head)
    /\ Copy_deleted(e) = Deleted(proposed[b].head)
    /\ Copy_versions(e) = Held(proposed[b].head)
    /\ Copy_write_id(e) = LastWrite(proposed[b].head)
    /\ MayChange(n)
    /\ Copy(n, Copy_move(e), Copy_read(e), Copy_counted(e), b, Copy_promised(e))
    /\ UNCHANGED tieringVars

ReplayReceive(e) ==
    /\ Receive(Receive_node(e), Receive_move(e))
    /\ UNCHANGED tieringVars

(* A node may drop a corrupt row once more, just as the slot begins to move back. *)
ReplayDrop(e) ==
    /\ IF promised[Drop_node(e)] = None THEN UNCHANGED movingVars ELSE Drop(Drop_node(e))
    /\ LoseRecord(Drop_node(e))

ReplayGatherInEpoch(e) ==
    /\ IF SaysNothingNew(e) THEN UNCHANGED movingVars ELSE MovingGather(Gather_node(e), Gather_read(e))
    /\ UNCHANGED tieringVars

OwnStep(e) ==
    /\ \/ Kind(e) = K_Enter /\ ReplayEnter(e)
       \/ Kind(e) = K_FenceMove /\ ReplayFenceMove(e)
       \/ Kind(e) = K_CountFences /\ ReplayCountFences(e)
       \/ Kind(e) = K_Receive /\ ReplayReceive(e)
       \/ Kind(e) = K_Copy /\ ReplayCopy(e)
       \/ Kind(e) = K_Drop /\ ReplayDrop(e)
       \/ Kind(e) = K_Gather /\ ReplayGatherInEpoch(e)
    /\ cursor' = cursor + 1
    /\ UNCHANGED <<granted, trace, pending>>

-----------------------------------------------------------------------------
BeginEpochs ==
    MovingInitFor(Param_replicas(trace), Param_preferred(trace), Param_write_quorum(trace),
                  FirstView, Views, Arrivals(Views), [n \in Node |-> FencedUnseen(n)])

(* What a state of PathTrace lacks.  A move must hand over an object that a write quorum holds. *)
BeforeAnyEpoch(first) ==
    LET Holding(b) == { n \in Node : accepted[n] = b /\ head[n].versions # <<>> }
        held == Most({None} \cup { b \in DOMAIN proposed : Cardinality(Holding(b)) >= group.writeQuorum })
        Reported(r, q) ==
            { [node |-> r, epoch |-> 0, promised |-> None, accepted |-> each.accepted] : each \in reads[q][r] }
    IN  [epochs |-> 0 :> first, arrivals |-> {}, forgotten |-> NothingForgotten,
         required |-> 0 :> held, answered |-> 0 :> held,
         view |-> <<>>, began |-> <<>>, gathered |-> <<>>, past |-> <<>>, repliedIn |-> <<>>, received |-> {},
         reportedIn |-> [q \in DOMAIN reads |-> UNION { Reported(r, q) : r \in DOMAIN reads[q] }]]

(* A node that has joined since begins with the view before any Enter. *)
ResumeEpochs(s) ==
    /\ reportedIn = s.reportedIn /\ received = s.received
    /\ required = s.required /\ answered = s.answered
    /\ epochs = s.epochs @@ ByEpoch(Views)
    /\ arrivals = s.arrivals \cup Arrivals({ epochs[e] : e \in DOMAIN epochs })
    /\ forgotten = s.forgotten
    /\ view = ForAllNodes(s.view, epochs[0])
    /\ began = ForAllNodes(s.began, epochs[0])
    /\ gathered = ForAllNodes(s.gathered, epochs[0])
    /\ past = [n \in Node |-> [ForAllNodes(s.past, NoPast)[n] EXCEPT !.fenced = Max(@, FencedUnseen(n))]]
    /\ repliedIn = [c \in Node |-> ForAllNodes(ForAllNodes(s.repliedIn, <<>>)[c], 0)]

EarlierEpochs == IF "epochs" \in DOMAIN Resumed(trace) THEN Resumed(trace) ELSE BeforeAnyEpoch(FirstView)

MembershipInit ==
    /\ TraceInit
    /\ IF IsResumed(trace) THEN (\E s \in {EarlierEpochs} : ResumeEpochs(s)) ELSE BeginEpochs
    /\ isReady = FALSE

MembershipNext ==
    /\ cursor <= Len(Traces[trace])
    /\ isReady' = (~isReady /\ NeedsRegroup(Event))
    /\ IF isReady'
       THEN /\ Regroup(GroupFor(Event))
            /\ UNCHANGED <<tieringVars, granted, trace, cursor, pending>>
       ELSE IF Kind(Event) \in {K_Enter, K_FenceMove, K_CountFences, K_Receive, K_Copy, K_Drop, K_Gather}
            THEN OwnStep(Event)
       ELSE PathStep(Event)

allVars == <<vars, tieringVars, epochVars, granted, trace, cursor, pending, isReady>>
MembershipSpec == MembershipInit /\ [][MembershipNext]_allVars

MembershipView == <<trace, cursor, isReady>>
=============================================================================
