---------------------------- MODULE TieringTrace ----------------------------
(***************************************************************************)
(* Replays what nodes did with the origin through the actions of Tiering.  *)
(* RegisterTrace extends this module, and replays it with everything else  *)
(* that happened to a path.                                                *)
(*                                                                         *)
(* The origin is external and leaves no trace, and the accesses of two     *)
(* nodes to it have no order.  So no event is checked by what another node *)
(* saw there.  Each event reads and changes what its own node knows, and   *)
(* facts established by its causes, which only grow: a head that was       *)
(* proposed, a body that was sent (the object names the Ship that wrote    *)
(* it), another node's record.  So these events, too, commute with all     *)
(* events that no path of edges connects them to.                          *)
(*                                                                         *)
(* What a probe found, whether a shipment is the first, and whether bytes  *)
(* have returned are compared with the origin's own logs: see claims.py    *)
(* and origin.py in checker/systems/amberio.                               *)
(***************************************************************************)
EXTENDS Register, Tiering, TraceData

(* A head as known from a read or an acknowledgement: by the ballot at which it was chosen. *)
HeadProbed(ballot) ==
    LET found == IF ballot \in DOMAIN proposed THEN proposed[ballot].head ELSE NoHead
    IN  [generation |-> found.generation, deleted |-> Deleted(found), etag |-> Etag(found)]

(* The head to ship is the chosen one, or an earlier object that it keeps (Order.tla). *)
HeadDue(e) ==
    IF ~Probe_is_kept(e) THEN HeadProbed(Probe_accepted(e))
    ELSE [generation |-> Probe_generation(e), deleted |-> FALSE, etag |-> Probe_kept_etag(e)]

ReplayProbe(e) ==
    /\ Probe_generation(e) = HeadDue(e).generation
    /\ Probe_deleted(e) = HeadDue(e).deleted
    /\ Probe_is_kept(e) => Probe_generation(e) < HeadProbed(Probe_accepted(e)).generation
    /\ Probe(Probe_node(e), HeadDue(e),
             [present    |-> Probe_found_present(e),
              generation |-> Probe_found_generation(e),
              etag       |-> Probe_found_etag(e)])

(* It precedes the proposal that has the etag, and so every read of a head with it. *)
ReplayAdmit(e) ==
    /\ Admit(Admit_etag(e))

(* The object of an upload names this event, and not the Ship that completed it. *)
ReplayStage(e) ==
    /\ Stage(Stage_generation(e))

ReplayShip(e) ==
    /\ Ship_generation(e) = probed[Ship_node(e)].head.generation
    /\ Ship_deleted(e) = probed[Ship_node(e)].head.deleted
    /\ Ship_etag(e) = probed[Ship_node(e)].head.etag
    /\ Ship_found_present(e) = probed[Ship_node(e)].found.present
    /\ Ship_found_generation(e) = probed[Ship_node(e)].found.generation
    /\ Ship(Ship_node(e), [kind |-> Ship_condition(e), etag |-> Ship_condition_etag(e)],
            2 * Ship_waited_ms(e) <= Ship_request_lifetime_ms(e))

ReplayShipped(e) ==
    /\ Shipped(Shipped_node(e), Shipped_generation(e))

(* A trace does not show when a register was evicted.  So a node's claim that a later *)
(* generation is a first shipment is refuted only if an object was shipped before it. *)
ClaimsFirst(generation, isFinalized) ==
    \/ generation = 1
    \/ /\ isFinalized
       /\ generation \in sent
       /\ \/ \A record \in recorded : record.generation # generation - 1
          \/ \E b \in DOMAIN proposed :
                 proposed[b].head.generation = generation - 1 /\ Deleted(proposed[b].head)

ReplayConfirm(e) ==
    /\ Confirm_was_archived(e) = archived[Confirm_node(e)]
    /\ Confirm_was_finalized(e) = finalized[Confirm_node(e)]
    /\ Confirm(Confirm_node(e), Confirm_generation(e), Confirm_by(e), Confirm_is_finalized(e),
               ClaimsFirst(Confirm_generation(e), Confirm_is_finalized(e)))

ReplayFinalize(e) ==
    /\ Finalize_was_archived(e) = archived[Finalize_node(e)]
    /\ Finalize_was_finalized(e) = finalized[Finalize_node(e)]
    /\ Finalize(Finalize_node(e), Finalize_generation(e),
                Finalize_waited_ms(e) >= Finalize_request_lifetime_ms(e))

ReplayInvalidate(e) ==
    /\ Invalidate_was_archived(e) = archived[Invalidate_node(e)]
    /\ Invalidate_was_finalized(e) = finalized[Invalidate_node(e)]
    /\ Invalidate(Invalidate_node(e))

(* The origin has no copy of a named version once the      *)
(* next one is shipped, so a named version is not evicted. *)
ReplayEvict(e) ==
    /\ Evict_was_archived(e) = archived[Evict_node(e)]
    /\ Evict_was_finalized(e) = finalized[Evict_node(e)]
    /\ Evict_was_generation(e) = head[Evict_node(e)].generation
    /\ Evict_generation(e) = head[Evict_node(e)].generation
    /\ Current(head[Evict_node(e)]).id = NullVersion
    /\ Evict(Evict_node(e), Evict_generation(e), Evict_has_returned(e), Evict_is_uploading(e))

ReplayRespond(e) ==
    /\ Respond(Respond_node(e), Respond_generation(e))

TieringStep(e) ==
    \/ Kind(e) = K_Probe /\ ReplayProbe(e)
    \/ Kind(e) = K_Admit /\ ReplayAdmit(e)
    \/ Kind(e) = K_Stage /\ ReplayStage(e)
    \/ Kind(e) = K_Ship /\ ReplayShip(e)
    \/ Kind(e) = K_Shipped /\ ReplayShipped(e)
    \/ Kind(e) = K_Confirm /\ ReplayConfirm(e)
    \/ Kind(e) = K_Finalize /\ ReplayFinalize(e)
    \/ Kind(e) = K_Invalidate /\ ReplayInvalidate(e)
    \/ Kind(e) = K_Evict /\ ReplayEvict(e)
    \/ Kind(e) = K_Respond /\ ReplayRespond(e)
=============================================================================
