----------------------------- MODULE EndlessMC -----------------------------
(****************************************************************************)
(* Clients that never stop, as far as a finite model can show them.         *)
(* EverythingShips says nothing here, since its clients stop.               *)
(*                                                                          *)
(* One node works in rounds.  In each, the client does a whole batch of     *)
(* writes, each path takes a single step of its shipment, and each rank is  *)
(* polled once.  So every head is replaced before it can be shipped.  The   *)
(* origin must still stay within Lag rounds of the client.                  *)
(*                                                                          *)
(* This is one schedule, for a fixed number of rounds, and not a proof.     *)
(* The argument for all others is this.  A ticket keeps its stamp, and a    *)
(* node that was polled gives no later write a lower one, unless it takes   *)
(* the place of a queued deletion.  So a ticket waits for finitely many     *)
(* writes, and none of them waits for it.  A head that keeps being replaced *)
(* is sealed, and so keeps its ticket, or gives way to a new key, which is  *)
(* always kept.  The stamp that a poll leaves at a node is not modelled:    *)
(* on a single node, FollowingStamps has the same effect.                   *)
(****************************************************************************)
EXTENDS OrderMC

CONSTANTS Rounds, Batch, Lag

VARIABLE turn  \* the index in Turns of who goes next

(* The paths are numbers.  Path 0 is the manifest, and each round replaces one file by the next. *)
Compaction == <<[i \in 1..(3 * Rounds) |->
    LET old == (i + 2) \div 3 IN CASE i % 3 = 1 -> Put(old + 1) [] i % 3 = 2 -> Put(0) [] OTHER -> Delete(old)]>>
Files == 0..(Rounds + 1)
Alternation == <<[i \in 1..(2 * Rounds) |-> Put(i % 2)]>>
FollowingStamps == {highest[1] + 1}

Turns ==
    [i \in 1..(2 * Batch) |-> <<"client", 1>>] \o [i \in 1..Cardinality(Path) |-> <<"path", i - 1>>]
        \o << <<"poll", NewKey>>, <<"poll", Overwrite>> >>

Else(first, second) == IF ENABLED first THEN first ELSE second
ShipmentStep(p) == Else(MCSeal(p), Else(MCRelease(p), Record(p) \/ MCAwait(1, p) \/ Send(1, p)))

Step(who, which) ==
    CASE who = "client" -> Begin(which) \/ Finish(which)
      [] who = "path"   -> Else(ShipmentStep(which), UNCHANGED allVars)
      [] who = "poll"   -> Else(Poll(1, which), UNCHANGED allVars)

EndlessNext ==
    /\ Step(Turns[turn][1], Turns[turn][2])
    /\ turn' = IF \E rank \in Awaited : IsPolling(1, rank)' THEN turn ELSE (turn % Len(Turns)) + 1

EndlessSpec == MCInit /\ turn = 1 /\ [][EndlessNext]_<<allVars, turn>>

(* Each write is at the origin, or a later one of its path is, after Lag rounds. *)
OriginKeepsUp ==
    \A w \in Writes :
        Cardinality(Writes \ Of(w).earlier) > Lag * Batch => \E v \in landed : v[1] = w[1] /\ v[2] >= w[2]

THEOREM TheOriginKeepsUpInOneScheduleOfSteadyWrites == EndlessSpec => []OriginKeepsUp

THEOREM TheRuleHoldsInThatSchedule == EndlessSpec => [](OverwritesWait /\ DeletionsWait)
=============================================================================
