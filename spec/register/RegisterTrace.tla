--------------------------- MODULE RegisterTrace ----------------------------
(***************************************************************************)
(* Replays what a cluster really did to one path's register through the    *)
(* actions of Register and Healing.  PathTrace has the behaviour: this     *)
(* module has one operator for each kind of event.                         *)
(*                                                                         *)
(* Each first compares the state that the event reports to have found with *)
(* the state that the events before it lead to, then takes the very action *)
(* that RegisterMC checks.  Every parameter comes from the event, so there *)
(* is nothing to search.                                                   *)
(***************************************************************************)
EXTENDS TracedRegister, Grants, TraceData

VARIABLE
    pending     \* ballot -> outcome: what was proposed here and not acknowledged yet, with the
                \* outcome that its client must get

-----------------------------------------------------------------------------
ReplayPrepare(e) ==
    /\ Prepare_replicas(e) = group.replicas
    /\ Prepare_preferred(e) = group.preferred
    /\ Prepare_write_quorum(e) = group.writeQuorum
    /\ Prepare(Prepare_node(e), Prepare_ballot(e))

ReplayPromise(e) ==
    /\ Promise_was_promised(e) = promised[Promise_node(e)]
    /\ Promise_was_accepted(e) = accepted[Promise_node(e)]
    /\ Promise_was_generation(e) = Shown(Promise_node(e)).generation
    /\ Promise(Promise_node(e), Promise_ballot(e))

(* A request has no values that its operation and its condition do not use, and every write has *)
(* an id.  Otherwise, a trace could describe another request than the one that was executed.    *)
Canonical(change) ==
    [change EXCEPT
        !.condition = IF change.operation = "read" THEN "none" ELSE @,
        !.wantedEtag = IF change.condition \in {"etag_is", "etag_is_not"} THEN @ ELSE NoEtag,
        !.wantedGeneration = IF change.condition = "generation_is" THEN @ ELSE 0,
        !.versioned = Makes(change) /\ @,
        !.idBase = IF change.versioned THEN @ ELSE 0,
        !.imports = Makes(change) /\ @,
        !.version = IF change.operation \in {"delete", "amend"} THEN @ ELSE NullVersion]

(* An event does not report what the origin supplied, so the replay looks for a version that   *)
(* explains the event.  TracedHeads then decides whether the origin can have had that version. *)
(* Conditions distinguish only four cases of a named version.                                  *)
WithSupplied(request, h, outcome, isDeleted) ==
    LET With(supplied) == request @@ [supplied |-> supplied]
        One(id, deleted, etag) == With(<<[id |-> id, deleted |-> deleted, etag |-> etag]>>)
        cases == <<One(request.version, FALSE, request.wantedEtag + 1),
                   One(request.version, FALSE, request.wantedEtag),
                   One(request.version, TRUE, NoEtag)>>
        explaining == SelectSeq(cases, LAMBDA change : TracedOutcome(change, h) = outcome)
    IN  IF ~request.imports /\ ~IsImported(h) THEN With(<<>>)
        ELSE IF NamesHidden(request, h) THEN Head(Append(explaining, With(<<>>)))
        ELSE IF request.held = <<>> THEN With(<<>>)
        ELSE One(request.held[Len(request.held)], isDeleted, request.etag)

ClaimRequest(e) ==
    [operation |-> Claim_operation(e), condition |-> Claim_condition(e),
     wantedEtag |-> Claim_condition_etag(e), wantedGeneration |-> Claim_condition_generation(e),
     write |-> Claim_write_id(e), etag |-> Claim_etag(e),
     versioned |-> Claim_versioned(e), version |-> Claim_version(e),
     idBase |-> Claim_id_base(e), imports |-> Claim_imports(e), held |-> Claim_versions(e)]

ClaimChange(e) == WithSupplied(ClaimRequest(e), NoHead, Claim_outcome(e), Claim_deleted(e))

(* A claim whose sync failed takes effect if the next start finds it, and its node may have used *)
(* higher ballots by then.  No request was sent, so it is a Claim that asks for no `next`, and   *)
(* then a late Promise of `next` by the claimant's own acceptor: the event PromiseNext.          *)
ClaimNext(e) ==
    IF Claim_is_unsent(e) /\ Claim_next(e) <= used[Claim_node(e)] THEN None ELSE Claim_next(e)

ReplayPromiseNext(e) ==
    /\ Promise(PromiseNext_node(e), PromiseNext_ballot(e))

ReplayClaim(e) ==
    /\ Claim_replicas(e) = group.replicas
    /\ Claim_preferred(e) = group.preferred
    /\ Claim_write_quorum(e) = group.writeQuorum
    /\ Claim_was_promised(e) = promised[Claim_node(e)]
    /\ Claim_was_accepted(e) = accepted[Claim_node(e)]
    /\ Claim_was_generation(e) = Shown(Claim_node(e)).generation
    /\ Claim_condition(e) = Canonical(ClaimRequest(e)).condition
    /\ Claim_condition_etag(e) = Canonical(ClaimRequest(e)).wantedEtag
    /\ Claim_condition_generation(e) = Canonical(ClaimRequest(e)).wantedGeneration
    /\ Claim_versioned(e) = Canonical(ClaimRequest(e)).versioned
    /\ Claim_version(e) = Canonical(ClaimRequest(e)).version
    /\ Claim_id_base(e) = Canonical(ClaimRequest(e)).idBase
    /\ Claim_imports(e) = Canonical(ClaimRequest(e)).imports
    /\ (Claim_write_id(e) = NoWrite) = (Claim_operation(e) = "read")
    /\ Claim_outcome(e) = TracedOutcome(ClaimChange(e), NoHead)
    /\ Claim_generation(e) = TracedApply(ClaimChange(e), NoHead).generation
    /\ Claim_etag(e) = Etag(TracedApply(ClaimChange(e), NoHead))
    /\ Claim_deleted(e) = Deleted(TracedApply(ClaimChange(e), NoHead))
    /\ Claim_versions(e) = Held(TracedApply(ClaimChange(e), NoHead))
    /\ MayChange(Claim_node(e))
    /\ Claim(Claim_node(e), Claim_ballot(e), ClaimNext(e), ClaimChange(e))

ProposeRequest(e) ==
    [operation |-> Propose_operation(e), condition |-> Propose_condition(e),
     wantedEtag |-> Propose_condition_etag(e), wantedGeneration |-> Propose_condition_generation(e),
     write |-> Propose_write_id(e), etag |-> Propose_etag(e),
     versioned |-> Propose_versioned(e), version |-> Propose_version(e),
     idBase |-> Propose_id_base(e), imports |-> Propose_imports(e), held |-> Propose_versions(e)]

(* The explanation of a refusal shows the change, even if the event counted no reply. *)
ProposeChange(e) ==
    LET found == IF Propose_counted(e) = {} THEN NoHead ELSE Found(Propose_node(e), Propose_counted(e))
    IN  WithSupplied(ProposeRequest(e), found, Propose_outcome(e), Propose_deleted(e))

ProposedHead(e) == TracedApply(ProposeChange(e), Found(Propose_node(e), Propose_counted(e)))

ReplayPropose(e) ==
    /\ Propose_counted(e) # {}
    /\ Propose_was_generation(e) = Found(Propose_node(e), Propose_counted(e)).generation
    /\ Propose_condition(e) = Canonical(ProposeRequest(e)).condition
    /\ Propose_condition_etag(e) = Canonical(ProposeRequest(e)).wantedEtag
    /\ Propose_condition_generation(e) = Canonical(ProposeRequest(e)).wantedGeneration
    /\ Propose_versioned(e) = Canonical(ProposeRequest(e)).versioned
    /\ Propose_version(e) = Canonical(ProposeRequest(e)).version
    /\ Propose_id_base(e) = Canonical(ProposeRequest(e)).idBase
    /\ Propose_imports(e) = Canonical(ProposeRequest(e)).imports
    /\ (Propose_write_id(e) = NoWrite) = (Propose_operation(e) = "read")
    /\ Propose_outcome(e) = TracedOutcome(ProposeChange(e), Found(Propose_node(e), Propose_counted(e)))
    /\ Propose_generation(e) = ProposedHead(e).generation
    /\ Propose_etag(e) = Etag(ProposedHead(e))
    /\ Propose_deleted(e) = Deleted(ProposedHead(e))
    /\ Propose_versions(e) = Held(ProposedHead(e))
    /\ Propose(Propose_node(e), Propose_ballot(e), Propose_next(e), Propose_counted(e),
               ProposeChange(e))

ReplayAccept(e) ==
    /\ Accept_was_promised(e) = promised[Accept_node(e)]
    /\ Accept_was_accepted(e) = accepted[Accept_node(e)]
    /\ Accept_was_generation(e) = Shown(Accept_node(e)).generation
    /\ Accept_ballot(e) \in DOMAIN proposed
    /\ Accept_next(e) = proposed[Accept_ballot(e)].next
    /\ Accept_generation(e) = proposed[Accept_ballot(e)].head.generation
    /\ Accept_etag(e) = Etag(proposed[Accept_ballot(e)].head)
    /\ Accept_deleted(e) = Deleted(proposed[Accept_ballot(e)].head)
    /\ Accept_versions(e) = Held(proposed[Accept_ballot(e)].head)
    /\ Accept_write_id(e) = LastWrite(proposed[Accept_ballot(e)].head)
    /\ MayChange(Accept_node(e))
    /\ Accept(Accept_node(e), Accept_ballot(e))

ReplayAdopt(e) ==
    /\ Adopt_was_promised(e) = promised[Adopt_node(e)]
    /\ Adopt_was_accepted(e) = accepted[Adopt_node(e)]
    /\ Adopt_was_generation(e) = Shown(Adopt_node(e)).generation
    /\ Adopt_ballot(e) \in DOMAIN proposed
    /\ Adopt_generation(e) = proposed[Adopt_ballot(e)].head.generation
    /\ Adopt_etag(e) = Etag(proposed[Adopt_ballot(e)].head)
    /\ Adopt_deleted(e) = Deleted(proposed[Adopt_ballot(e)].head)
    /\ Adopt_versions(e) = Held(proposed[Adopt_ballot(e)].head)
    /\ Adopt_write_id(e) = LastWrite(proposed[Adopt_ballot(e)].head)
    /\ MayChange(Adopt_node(e))
    /\ Adopt(Adopt_node(e), Adopt_ballot(e))

(* What was forgotten of this path is no longer known, so the event cannot report what it found. *)
ReplayFloor(e) ==
    /\ Floor(Floor_node(e), Floor_ballot(e), Floor_generation(e))

ReplayRefuse(e) ==
    /\ Refuse_was_promised(e) = promised[Refuse_node(e)]
    /\ Refuse_was_accepted(e) = accepted[Refuse_node(e)]
    /\ Refuse_was_generation(e) = Shown(Refuse_node(e)).generation
    /\ Refuse(Refuse_node(e), Refuse_step(e), Refuse_ballot(e))

ReplayAcknowledge(e) ==
    /\ Acknowledge_ballot(e) \in DOMAIN pending
    /\ Acknowledge_outcome(e) = pending[Acknowledge_ballot(e)]
    /\ Acknowledge_generation(e) = proposed[Acknowledge_ballot(e)].head.generation
    /\ Acknowledge(Acknowledge_node(e), Acknowledge_ballot(e), Acknowledge_counted(e))

ReplayReport(e) ==
    /\ Report_was_promised(e) = promised[Report_node(e)]
    /\ Report_was_accepted(e) = accepted[Report_node(e)]
    /\ Report_was_generation(e) = Shown(Report_node(e)).generation
    /\ Report(Report_node(e), Report_read(e))

ReplayRead(e) ==
    /\ Read_replicas(e) = group.replicas
    /\ Read_preferred(e) = group.preferred
    /\ Read_write_quorum(e) = group.writeQuorum
    /\ Read_accepted(e) = None \/ Read_accepted(e) \in DOMAIN proposed
    /\ Read_generation(e) = HeadAt(Read_accepted(e)).generation
    /\ Read(Read_read(e), Read_counted(e), Read_accepted(e))

-----------------------------------------------------------------------------
(* A lost disk. *)
ReplayFenceDisk(e) ==
    /\ FenceDisk(FenceDisk_node(e), FenceDisk_of(e))

ReplayGather(e) ==
    /\ Gather_counted(e) = disk[Gather_node(e)].fencedBy
    /\ Gather(Gather_node(e), Gather_read(e))

ReplayNotify(e) ==
    /\ Report(Notify_node(e), Notify_read(e))

ReplayBack(e) ==
    /\ Back(Back_node(e), Back_read(e), Back_counted(e))

(* An event about a lost disk concerns all of the node's paths.  For *)
(* those that the node has already recovered, it changes nothing.    *)
(* Nor does PromiseNext, if its Claim has made the promise.          *)
SaysNothingNew(e) ==
    \/ Kind(e) = K_PromiseNext /\ promised[PromiseNext_node(e)] = PromiseNext_ballot(e)
    \/ Kind(e) = K_FenceDisk /\ ~disk[FenceDisk_of(e)].behind
    \/ Kind(e) = K_Gather /\ ~disk[Gather_node(e)].behind
    \/ Kind(e) = K_Notify /\ ~(MayVote(Notify_node(e)) /\ Notify_read(e) \in DOMAIN reads)
    \/ Kind(e) = K_Back /\ ~disk[Back_node(e)].behind

ReplayOfLostDisk(e) ==
    \/ Kind(e) = K_FenceDisk /\ ReplayFenceDisk(e)
    \/ Kind(e) = K_Gather /\ ReplayGather(e)
    \/ Kind(e) = K_Notify /\ ReplayNotify(e)
    \/ Kind(e) = K_Back /\ ReplayBack(e)

-----------------------------------------------------------------------------
(* A client gets the outcome that was proposed for it, and gets it once. *)
PendingAfter(e) ==
    CASE Kind(e) = K_Propose     -> pending @@ (Propose_ballot(e) :> Propose_outcome(e))
      [] Kind(e) = K_Claim       -> pending @@ (Claim_ballot(e) :> Claim_outcome(e))
      [] Kind(e) = K_Acknowledge ->
             [b \in DOMAIN pending \ {Acknowledge_ballot(e)} |-> pending[b]]
      [] OTHER                   -> pending

RegisterStep(e) ==
    \/ Kind(e) = K_Accept /\ ReplayAccept(e)
    \/ Kind(e) = K_Report /\ ReplayReport(e)
    \/ Kind(e) = K_Read /\ ReplayRead(e)
    \/ Kind(e) = K_Acknowledge /\ ReplayAcknowledge(e)
    \/ Kind(e) = K_Propose /\ ReplayPropose(e)
    \/ Kind(e) = K_Promise /\ ReplayPromise(e)
    \/ Kind(e) = K_Prepare /\ ReplayPrepare(e)
    \/ Kind(e) = K_Claim /\ ReplayClaim(e)
    \/ Kind(e) = K_PromiseNext /\ ReplayPromiseNext(e)
    \/ Kind(e) = K_Refuse /\ ReplayRefuse(e)
    \/ Kind(e) = K_Adopt /\ ReplayAdopt(e)
    \/ Kind(e) = K_Floor /\ ReplayFloor(e)
    \/ SaysNothingNew(e) /\ UNCHANGED vars
    \/ ~SaysNothingNew(e) /\ ReplayOfLostDisk(e)
=============================================================================
