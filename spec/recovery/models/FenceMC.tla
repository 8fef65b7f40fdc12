------------------------------- MODULE FenceMC ------------------------------
(***************************************************************************)
(* All steps of Fence, with an origin and with time. Clusters are numbers, *)
(* whose tens are their epochs. Cluster 0 holds the fence at first.        *)
(*                                                                         *)
(* No lease can stop a request that was sent. It may arrive after the      *)
(* recovery, but is then never acknowledged. Tiering.tla shows that its    *)
(* condition keeps it from replacing newer bytes.                          *)
(*                                                                         *)
(* The promises end when the owner releases the fence, because the next    *)
(* owner does not wait for the leases from before.                         *)
(***************************************************************************)
EXTENDS Fence

CONSTANT Doubled    \* the clusters with a second process on the same disk, as after a restart

VARIABLES fence,    \* at the origin
          awaited   \* by process: the processes whose leases end before its wait does

Identity(c) == [id |-> ToString(c), lineage |-> "first", epoch |-> c \div 10]
MCSite == {Identity(c) : c \in Cluster}
Processes(clusters, id) == {[cluster |-> c, id |-> id, disk |-> ToString(c), may_claim |-> TRUE] : c \in clusters}
MCProcess == Processes(Cluster, 1) \cup Processes(Doubled, 2)

SitesAreDistinct == identity = [c \in Cluster |-> Identity(c)]

MCInit ==
    /\ SitesAreDistinct
    /\ local = [p \in Process |-> New] /\ remembered = {} /\ holders = {} /\ progress = {}
    /\ fence \in [owner : {Identity(0)}, state : {"held"}, lease_ms : Duration]
    /\ awaited = [p \in Process |-> {}]

(* A wait begins with a read. It outlasts each earlier lease that is not longer than the wait, *)
(* unless that lease can be renewed.                                                           *)
Outlasted(p) == {q \in Process : IsTaking(p) /\ Of(q).lease_ms \in 1..Of(p).found.lease_ms /\ ~Grants(fence, q)}
History ==
    /\ UNCHANGED fence
    /\ awaited' = [p \in Process |->
           IF local'[p].found # local[p].found THEN Outlasted(p)' ELSE {q \in awaited[p] : q \in Outlasted(p)'}]

ClocksKeepPace == \A p \in Process : local'[p].hasWaited => awaited'[p] = {}

(* Whatever a process learns from the origin is the current fence. *)
ReadsAreCurrent ==
    \A p \in Process : local'[p] # local[p] =>
        \/ ReadFence(p, fence) \/ InspectFence(p, fence)
        \/ MissFence(p) \/ Expire(p) \/ Wait(p) \/ RememberRefusal(p) \/ FailToRemember(p)

(* The fence changes only by a request that the spec allows, and whose condition holds. *)
WritesAreConditional ==
    \E p \in Process :
        /\ fence = Of(p).found
        /\ \E new \in Content : WriteFence(p, new) /\ fence' = new
        /\ UNCHANGED awaited

MCNext == (Next /\ ReadsAreCurrent /\ History /\ ClocksKeepPace) \/ WritesAreConditional
MCSpec == MCInit /\ [][MCNext]_<<vars, fence, awaited>>

IsAttached == fence.state # "released"
BeforeTheRestore == progress = {}

(* Leases do not depend on inspections or on the later stages, so larger models can ignore them. *)
WithoutDisks == {[p EXCEPT !.disk = ""] : p \in MCProcess}
OnlyLeases ==
    <<identity, [p \in Process |-> [local[p] EXCEPT !.verdict = ""]], holders, fence, awaited,
      {c \in Cluster \ {0} : HasReached(c, "read")}>>

-----------------------------------------------------------------------------
(* A process of a replaced site begins to admit writes only in an outage, and only if its disk *)
(* has recorded no refusal.                                                                    *)
BeginsToAdmit(p) == (Of(p) = New \/ ~MayAdmit(p)) /\ MayAdmit(p)'
ReplacedSiteAdmitsNothing ==
    [][\A p \in Process : Replaces(fence.owner, SiteOf(p)) /\ BeginsToAdmit(p) =>
           MissFence(p) /\ p.disk \notin remembered]_vars

(* A refused process goes on only once its disk has the refusal, or has failed to record it. *)
RefusalIsRecorded ==
    \A p \in Process :
        Of(p).verdict = "refused" /\ (ENABLED ReadFence(p, Missing)) /\ (ENABLED InspectFence(p, Missing)) =>
            p.disk \in remembered \/ Of(p).unrecorded = "failed"

(* A site with one process sends no write after its release. Further processes give up their    *)
(* leases when the bucket leaves the origin (`OriginFence.guard`), which is not modelled.       *)
ReleaserSendsNothing ==
    \A p \in Process : ~IsAttached /\ fence.owner = SiteOf(p) /\ p.cluster \notin Doubled => ~ENABLED SendWrite(p)

THEOREM OneSiteWritesToAnOrigin ==
    MCSpec => ([]IsAttached => [](OneWriter /\ NoAcknowledgedWriteIsLost /\ EpochsAreUnique))
THEOREM ASiteOpensWithItsRules == MCSpec => []ClosedUntilRestored
THEOREM AReleaseEndsItsOwnLease == MCSpec => []ReleaserSendsNothing
THEOREM AReplacedSiteStaysClosed == MCSpec => ([]IsAttached => ReplacedSiteAdmitsNothing /\ []RefusalIsRecorded)
=============================================================================
