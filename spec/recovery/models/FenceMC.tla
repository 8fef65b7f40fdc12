------------------------------- MODULE FenceMC ------------------------------
(***************************************************************************)
(* Sites that follow Fence, with their origin. Sites are numbers, whose    *)
(* tens are their epochs. Each site makes one write, named as the site.    *)
(*                                                                         *)
(* No lease can stop a request that was sent. It may arrive after the      *)
(* recovery, but is then never acknowledged. Tiering.tla shows that its    *)
(* condition keeps it from replacing newer bytes.                          *)
(*                                                                         *)
(* Time is modelled by order alone: a wait outlasts each lease whose       *)
(* request began before it.                                                *)
(***************************************************************************)
EXTENDS Fence

CONSTANTS Site,
          First,    \* the site that is lost
          Restarts  \* how often that site restarts; it inspects the fence only if this is not 0

VARIABLES fence,    \* at the origin
          awaited,  \* the sites whose leases a recovery's wait has yet to outlast
          write,    \* the progress of each site's write
          restored, \* the writes that a recovery has found at the origin
          rule,     \* a register of each site with an access rule from the checkpoint
          start     \* the current process of the first site: what held when it began, and what it has done

environment == <<fence, awaited, write, restored, rule, start>>

Epoch(s) == s \div 10
Identity(s) == [id |-> ToString(s), lineage |-> "first", epoch |-> Epoch(s)]
Process(s) == [id |-> IF s = First THEN start.number ELSE 0, disk |-> s, may_claim |-> FALSE]
Record(s, state) == [owner |-> Identity(s), state |-> state, lease_ms |-> 1]
Leased == {s \in Site : HasLease(Process(s))}
HasRead(s) == HasReached(s, "read")
IsOpen(s) == s = First \/ HasReached(s, "open")

Started(number) ==
    [number |-> number, wasReplaced |-> fence.owner # Identity(First), wasRefused |-> First \in remembered,
     hadOutage |-> FALSE, hasAdmitted |-> FALSE]

MCInit ==
    /\ Init
    /\ fence = Record(First, "held")
    /\ awaited = [s \in Site |-> {}]
    /\ write = [s \in Site |-> "none"]
    /\ restored = [s \in Site |-> {}]
    /\ rule = [s \in Site |-> IF s = First THEN "present" ELSE "unwritten"]
    /\ start = Started(0)

(* A read also begins a recovery's wait, or begins it again after a crash. A read that *)
(* refuses only disables steps, so it is left to the model with restarts.              *)
Renew(s) ==
    /\ s \notin Leased
    /\ Restarts > 0 \/ Allows(fence, Process(s), Identity(s))
    /\ ReadFence(Process(s), Identity(s), fence)
    /\ awaited' = [awaited EXCEPT ![s] = IF fence = Record(s, "taking") THEN Leased ELSE {}]
    /\ UNCHANGED <<fence, write, restored, rule, start>>

(* The length of a lease has passed since its request, however late the response came. *)
Elapse(s) ==
    /\ s \in Leased /\ Expire(Process(s))
    /\ awaited' = [t \in Site |-> awaited[t] \ {s}]
    /\ UNCHANGED <<fence, write, restored, rule, start>>

EndWait(s) == Of(Process(s)).found = Record(s, "taking") /\ awaited[s] = {} /\ Wait(Process(s)) /\ UNCHANGED environment

Replace(s, new) ==
    /\ WriteFence(Process(s), new)
    /\ fence = Of(Process(s)).found
    /\ fence' = new
    /\ UNCHANGED <<awaited, write, restored, rule, start>>

Advance(s, from, to) ==
    /\ write[s] = from
    /\ write' = [write EXCEPT ![s] = to]
    /\ UNCHANGED <<fence, awaited, restored, rule, start>>

Write(s) ==
    \/ IsOpen(s) /\ SendWrite(Process(s)) /\ Advance(s, "none", "sent")
    \/ UNCHANGED vars /\ Advance(s, "sent", "stored")
    \/ AcknowledgeWrite(Process(s)) /\ Advance(s, "stored", "acknowledged")

SetRule(s, new) == rule' = [rule EXCEPT ![s] = new] /\ UNCHANGED <<fence, awaited, write, restored, start>>

(* A slow node may still restore after another has opened the site, and after a client has *)
(* revoked the rule.                                                                       *)
Recover(s) ==
    \/ /\ ~HasRead(s) /\ ReadCheckpoint(Process(s), s)
       /\ restored' = [restored EXCEPT ![s] = {t \in Site : write[t] \in {"stored", "acknowledged"}}]
       /\ UNCHANGED <<fence, awaited, write, rule, start>>
    \/ RestoreSite(s) /\ rule[s] = "unwritten" /\ SetRule(s, "present")
    \/ OpenSite(s) /\ UNCHANGED environment
    \/ ServeSite(s) /\ SetRule(s, "revoked")

WriteBack(p) ==
    /\ \/ start.number < Restarts /\ ~HasLease(p) /\ start' = Started(start.number + 1) /\ UNCHANGED vars
       \/ (InspectFence(p, Identity(First), fence) \/ RememberRefusal(p)) /\ UNCHANGED start
       \/ MissFence(p) /\ start' = [start EXCEPT !.hadOutage = TRUE]
       \/ AdmitWrite(p) /\ start' = [start EXCEPT !.hasAdmitted = TRUE]
    /\ UNCHANGED <<fence, awaited, write, restored, rule>>

MCNext ==
    \/ \E s \in Site : Renew(s) \/ Elapse(s) \/ EndWait(s)
    \/ \E s \in Site, state \in {"taking", "held"} : Replace(s, Record(s, state))
    \/ Restarts = 0 /\ \E s \in Site : Write(s) \/ (s # First /\ Recover(s))
    \/ Restarts > 0 /\ WriteBack(Process(First))

MCSpec == MCInit /\ [][MCNext]_<<vars, environment>>

-----------------------------------------------------------------------------
(* At most one site may send writes. *)
OneWriter == \A s, t \in Leased : s = t

(* A recovery finds every write that an earlier site has acknowledged, or ever will. *)
NoAcknowledgedWriteIsLost ==
    \A s, t \in Site : HasRead(s) /\ Epoch(t) < Epoch(s) /\ write[t] = "acknowledged" => t \in restored[s]

(* No site serves without its access rules. *)
ClosedUntilRestored == \A s \in Site : IsOpen(s) => rule[s] # "unwritten"

(* A repeated restore undoes nothing that clients have done since. *)
RevokedStaysRevoked == [][\A s \in Site : rule[s] = "revoked" => rule'[s] = "revoked"]_rule

(* A site that starts after its replacement admits writes only in an outage, and only if it *)
(* has recorded no refusal.                                                                 *)
ReplacedSiteAdmitsNothing == start.wasReplaced /\ start.hasAdmitted => start.hadOutage /\ ~start.wasRefused

THEOREM OneSiteWritesToAnOrigin == MCSpec => [](OneWriter /\ NoAcknowledgedWriteIsLost /\ EpochsAreUnique)
THEOREM ASiteOpensWithItsRules == MCSpec => []ClosedUntilRestored /\ RevokedStaysRevoked
THEOREM AReplacedSiteStaysClosed == MCSpec => []ReplacedSiteAdmitsNothing
=============================================================================
