----------------------------- MODULE PathTrace ------------------------------
(***************************************************************************)
(* Replays what a cluster really did to its paths: one behaviour for each, *)
(* one step for each event.  A path has a register (RegisterTrace) and, in *)
(* separate variables, an object in the origin (TieringTrace).  Here are   *)
(* the events that concern both.                                           *)
(*                                                                         *)
(* An accepted trace is a behaviour of HealingSpec and of TieringSpec: see *)
(* `refines` in manifest.toml.  The variables `granted` and `pending` only *)
(* add guards.                                                             *)
(*                                                                         *)
(* Every parameter comes from the event, so a state has at most one        *)
(* successor and the state graph of a trace is a line: TraceView may hash  *)
(* the cursor alone.                                                       *)
(*                                                                         *)
(* Why one linear order of a trace's events is enough.  Each acceptor      *)
(* event changes one node's acceptor and the replies from it; each         *)
(* coordinator event reads replies, and has a cause edge from each that it *)
(* counts.  An acceptor's later reply to the same coordinator is caused by *)
(* a later event of that coordinator, so it cannot be ordered between.     *)
(* Events without a path of such edges between them therefore commute:     *)
(* RegisterCommute states what that takes and has TLC check it, and tests  *)
(* replay real runs in many linear orders.                                 *)
(***************************************************************************)
EXTENDS RegisterTrace, TieringTrace, TracedTiering

VARIABLES
    trace,         \* which of the traces this behaviour replays
    cursor         \* its next event

Event == Traces[trace][cursor]
TraceNode == 1..Size_node

-----------------------------------------------------------------------------
ReplayRestart(e) ==
    /\ Restart_promised(e) = promised[Restart_node(e)]
    /\ Restart_accepted(e) = accepted[Restart_node(e)]
    /\ Restart_generation(e) = Shown(Restart_node(e)).generation
    /\ Restart_etag(e) = Etag(Shown(Restart_node(e)))
    /\ Restart_deleted(e) = Deleted(Shown(Restart_node(e)))
    /\ Restart_versions(e) = Held(Shown(Restart_node(e)))
    /\ Restart_archived(e) = archived[Restart_node(e)]
    /\ Restart_finalized(e) = finalized[Restart_node(e)]
    /\ Restart(Restart_node(e))
    /\ Forget(Restart_node(e))

ReplayRestartWithoutDisk(e) ==
    /\ Restart(RestartWithoutDisk_node(e))
    /\ Forget(RestartWithoutDisk_node(e))

Deletion(h) == IF IsVacant(h) THEN 0 ELSE h.generation

(* A deletion without an origin is not shipped; any record is of one that was detached. *)
DeletionToShip(e) == IF Collect_is_tiered(e) THEN Deletion(head[Collect_node(e)]) ELSE 0

ReplayCollect(e) ==
    /\ Collect_was_promised(e) = promised[Collect_node(e)]
    /\ Collect_was_accepted(e) = accepted[Collect_node(e)]
    /\ Collect_was_generation(e) = Shown(Collect_node(e)).generation
    /\ Collect_was_archived(e) = archived[Collect_node(e)]
    /\ Collect_was_finalized(e) = finalized[Collect_node(e)]
    /\ Collect(Collect_node(e), Collect_read(e), Collect_was_accepted(e), Collect_counted(e))
    /\ ForgetRecord(Collect_node(e), DeletionToShip(e), Collect_is_tiered(e))

(* `Found` determines what is taken over: for a path of which *)
(* nothing is accepted, only the number of generations.       *)
RejoinFound(e) == Found(Rejoin_node(e), Rejoin_counted(e))
RejoinHead(e) == IF Rejoin_accepted(e) = None THEN NoHead ELSE RejoinFound(e)

ReplayRejoin(e) ==
    /\ Rejoin_counted(e) # {}
    /\ Rejoin_accepted(e) = TakenOverAt(Rejoin_node(e), Rejoin_ballot(e), Rejoin_counted(e))
    /\ Rejoin_generation(e) = RejoinFound(e).generation
    /\ Rejoin_etag(e) = Etag(RejoinHead(e))
    /\ Rejoin_deleted(e) = Deleted(RejoinHead(e))
    /\ Rejoin_versions(e) = Held(RejoinHead(e))
    /\ Rejoin_write_id(e) = LastWrite(RejoinHead(e))
    /\ MayChange(Rejoin_node(e))
    /\ Rejoin(Rejoin_node(e), Rejoin_ballot(e), Rejoin_counted(e))
    /\ LoseRecord(Rejoin_node(e))

ReplayLose(e) ==
    /\ Lose(Lose_node(e))
    /\ ForgetAll(Lose_node(e))

(* Read leases.  These events concern their own node alone, so they commute with all others. *)
GrantMs == 1100

ReplayGrant(e) ==
    /\ Grant(Grant_node(e), Grant_holder(e))

ReplayRecall(e) ==
    /\ Recall(Recall_node(e), Recall_released(e), Recall_waited_ms(e) >= GrantMs)

-----------------------------------------------------------------------------
(* Only events that look at origin records need them.  TLC traverses the whole state  *)
(* for each event, so whatever a trace never mentions is left out of its states.      *)
(* A piece of a run does not show what later pieces will mention.                     *)
RegisterKinds ==
    { K_Accept, K_Report, K_Read, K_Acknowledge, K_Propose, K_Promise, K_Prepare, K_Claim,
      K_Refuse, K_Adopt, K_Floor, K_Grant, K_Recall }
OnRecord(t) ==
    IF ~IsPiece /\ \A i \in 1..Len(Traces[t]) : Kind(Traces[t][i]) \in RegisterKinds
    THEN {} ELSE TraceNode

Begin ==
    /\ pending = <<>>
    /\ granted = {}
    /\ InitFor(Param_replicas(trace), Param_preferred(trace), Param_write_quorum(trace))
    /\ TieringInitFor(OnRecord(trace))

ForAllNodes(f, initial) == [n \in Node |-> IF n \in DOMAIN f THEN f[n] ELSE initial]

(* A checkpoint of format 1 has the gatherings beside the disks.  It does not say when a report *)
(* was made, so that counts as late enough.                                                     *)
FromFormat1(s) ==
    LET Dated(report) == report @@ [passed |-> report.promised]
        GatheringsOf(n) == { each.read : each \in { each \in s.gatherings : each.node = n } }
    IN  [s EXCEPT !.disk = [n \in DOMAIN s.disk |-> s.disk[n] @@ [gatherings |-> GatheringsOf(n)]],
                  !.reads = [q \in DOMAIN s.reads |->
                                [r \in DOMAIN s.reads[q] |-> { Dated(report) : report \in s.reads[q][r] }]]]

Saved(t) == IF "gatherings" \in DOMAIN Resumed(t) THEN FromFormat1(Resumed(t)) ELSE Resumed(t)

(* The state in which the path's behaviour ended in the last piece.  Nodes may have joined since. *)
Resume(s) ==
    /\ group = s.group /\ proposed = s.proposed /\ reads = s.reads
    /\ pending = s.pending /\ granted = s.granted
    /\ sent = s.sent /\ admitted = s.admitted /\ recorded = s.recorded
    /\ promised = ForAllNodes(s.promised, None)
    /\ accepted = ForAllNodes(s.accepted, None)
    /\ head = ForAllNodes(s.head, NoHead)
    /\ used = ForAllNodes(s.used, None)
    /\ reply = [c \in Node |-> ForAllNodes(ForAllNodes(s.reply, <<>>)[c], NoReply)]
    /\ disk = ForAllNodes(s.disk, FirstDisk)
    /\ probed = ForAllNodes(s.probed, NoProbe)
    /\ shipping = ForAllNodes(s.shipping, 0)
    /\ knows = ForAllNodes(s.knows, 0)
    /\ archived = ForAllNodes(s.archived, 0)
    /\ finalized = ForAllNodes(s.finalized, FALSE)

TraceInit ==
    /\ trace \in 1..Len(Traces)
    /\ cursor = 1
    /\ IF IsResumed(trace) THEN (\E s \in {Saved(trace)} : Resume(s)) ELSE Begin

TraceNext ==
    /\ cursor <= Len(Traces[trace])
    /\ \/ RegisterStep(Event) /\ UNCHANGED tieringVars
       \/ TieringStep(Event) /\ UNCHANGED vars
       \/ Kind(Event) = K_Restart /\ ReplayRestart(Event)
       \/ Kind(Event) = K_RestartWithoutDisk /\ ReplayRestartWithoutDisk(Event)
       \/ Kind(Event) = K_Collect /\ ReplayCollect(Event)
       \/ Kind(Event) = K_Lose /\ ReplayLose(Event)
       \/ Kind(Event) = K_Rejoin /\ ReplayRejoin(Event)
       \/ Kind(Event) = K_Grant /\ ReplayGrant(Event) /\ UNCHANGED <<vars, tieringVars>>
       \/ Kind(Event) = K_Recall /\ ReplayRecall(Event) /\ UNCHANGED <<vars, tieringVars>>
    /\ Kind(Event) \notin {K_Grant, K_Recall} => UNCHANGED granted
    /\ cursor' = cursor + 1
    /\ pending' = PendingAfter(Event)
    /\ UNCHANGED trace

TraceSpec ==
    TraceInit /\ [][TraceNext]_<<vars, tieringVars, granted, trace, cursor, pending>>

(* The promises of the register that do not read its history.  Those of TieringMC all need the *)
(* origin's state, which a trace lacks.                                                        *)
WithoutHistory ==
    INSTANCE RegisterPromises WITH votes <- {}, lineage <- {}, observed <- {}, attemptStart <- {}, start <- {},
                                   readStart <- {}, responses <- {}, readResponses <- {}, collected <- {}

PromiseKept == WithoutHistory!PromiseKept
OneHeadABallot == WithoutHistory!OneHeadABallot

(* The successor of a state is a function of trace and cursor.  Hashing only these can hide a *)
(* second behaviour, never invent one: it may cause a wrong refusal, but no wrong acceptance. *)
TraceView == <<trace, cursor>>
=============================================================================
