----------------------------- MODULE InvariantMC ----------------------------
(***************************************************************************)
(* Small models of the behaviours that RegisterProof is about.  They need  *)
(* no TLAPS.  They show that the assumptions can be satisfied, and that    *)
(* the invariant holds in the states that they reach.                      *)
(***************************************************************************)
EXTENDS RegisterInvariant

ASSUME IsFiniteSet(Node)

CONSTANT StepsMax   \* how many steps a behaviour may take outside its script

VARIABLES
    steps,    \* how many it has taken
    script    \* the remaining steps of the script

modelVars == <<recordedVars, steps, script>>

Put == Plain("put", 1, 1)
Delete == Plain("delete", 2, NoEtag)
PutAndDelete == {Put, Delete}

-----------------------------------------------------------------------------
(* Each of the first three scripts leads to a state in which a guard of Collect or Back, or the *)
(* promise that Collect takes over, stops it.  Without that, the script goes on to a proposal   *)
(* that violates Agreement.  There are three replicas, and a ballot is 4 * round + node.  A     *)
(* step is an action's name, a node, and the action's other arguments.                          *)

(* Node 3 answers ballot 15 with a tombstone, and forgets it.  The others write and delete the *)
(* path, and node 1 forgets that.  If it then promised ballot 15, the old tombstone would be   *)
(* found.                                                                                      *)
LatePrepare ==
    << <<"Claim", 1, None, Delete>>, <<"Accept", 2, 1>>, <<"Accept", 3, 1>>,
       <<"Prepare", 3, 15>>, <<"Promise", 3, 15>>,
       <<"Report", 1, 1>>, <<"Report", 2, 1>>, <<"Report", 3, 1>>, <<"Collect", 3, 1>>,
       <<"Prepare", 1, 5>>, <<"Promise", 1, 5>>, <<"Promise", 2, 5>>,
       <<"Propose", 1, 9, {1, 2}, Put>>, <<"Accept", 1, 5>>, <<"Accept", 2, 5>>,
       <<"Propose", 1, None, {1, 2}, Delete>>, <<"Accept", 1, 9>>, <<"Accept", 2, 9>>, <<"Acknowledge", 1, 9>>,
       <<"Report", 1, 2>>, <<"Report", 2, 2>>, <<"Report", 3, 2>>, <<"Collect", 1, 2>>,
       <<"Promise", 1, 15>>, <<"Propose", 3, None, {1, 3}, Put>> >>

(* Node 1 loses its vote for a write, and would return on reports from before that write. *)
OldReportsOfOthers ==
    << <<"Report", 2, 1>>, <<"Report", 3, 1>>, <<"Claim", 1, None, Put>>, <<"Accept", 2, 1>>, <<"Acknowledge", 1, 1>>,
       <<"Lose", 1>>, <<"FenceDisk", 2, 1>>, <<"FenceDisk", 3, 1>>, <<"Back", 1, 1>>,
       <<"Prepare", 3, 7>>, <<"Promise", 1, 7>>, <<"Promise", 3, 7>>, <<"Propose", 3, None, {1, 3}, Delete>> >>

(* Node 3 reports a high promise, loses it with its disk, and accepts a write.  The old report *)
(* would let node 1 forget that the path was deleted afterwards.                               *)
OldReportOfAPromise ==
    << <<"Prepare", 3, 7>>, <<"Promise", 3, 7>>, <<"Report", 3, 1>>,
       <<"Lose", 3>>, <<"FenceDisk", 1, 3>>, <<"FenceDisk", 2, 3>>,
       <<"Gather", 3, 2>>, <<"Report", 1, 2>>, <<"Report", 2, 2>>, <<"Back", 3, 2>>,
       <<"Claim", 1, 5, Put>>, <<"Accept", 2, 1>>, <<"Accept", 3, 1>>,
       <<"Propose", 1, None, {1, 2}, Delete>>, <<"Accept", 1, 5>>, <<"Accept", 2, 5>>,
       <<"Report", 1, 1>>, <<"Report", 2, 1>>, <<"Collect", 1, 1>>,
       <<"Prepare", 3, 15>>, <<"Promise", 1, 15>>, <<"Promise", 3, 15>>, <<"Propose", 3, None, {1, 3}, Put>> >>

(* Both voters for a write lose their disks in turn, and recover it. *)
TwoLostDisks ==
    << <<"Claim", 1, None, Put>>, <<"Accept", 2, 1>>, <<"Acknowledge", 1, 1>>,
       <<"Lose", 1>>, <<"FenceDisk", 2, 1>>, <<"FenceDisk", 3, 1>>,
       <<"Prepare", 1, 5>>, <<"Promise", 2, 5>>, <<"Promise", 3, 5>>, <<"Rejoin", 1>>, <<"Accept", 3, 5>>,
       <<"Lose", 2>>, <<"FenceDisk", 1, 2>>, <<"FenceDisk", 3, 2>>,
       <<"Prepare", 2, 6>>, <<"Promise", 1, 6>>, <<"Promise", 3, 6>>, <<"Rejoin", 2>>,
       <<"Report", 1, 1>>, <<"Report", 2, 1>> >>

Take(step) ==
    LET n == step[2] IN
    CASE step[1] = "Claim"       -> Claim(n, n, step[3], step[4])
      [] step[1] = "Prepare"     -> Prepare(n, step[3])
      [] step[1] = "Promise"     -> Promise(n, step[3])
      [] step[1] = "Propose"     -> Propose(n, used[n], step[3], step[4], step[5])
      [] step[1] = "Accept"      -> Accept(n, step[3])
      [] step[1] = "Acknowledge" -> Acknowledge(n, step[3], {1, 2})
      [] step[1] = "Report"      -> Report(n, step[3])
      [] step[1] = "Collect"     -> Collect(n, step[3], accepted[n], Node)
      [] step[1] = "Lose"        -> Lose(n)
      [] step[1] = "FenceDisk"   -> FenceDisk(n, step[3])
      [] step[1] = "Rejoin"      -> Rejoin(n, used[n], Node \ {n})
      [] step[1] = "Gather"      -> Gather(n, step[3])
      [] step[1] = "Back"        -> Back(n, step[3], Node)

MCInit ==
    /\ InitWith(Node, 1, 2) /\ EmptyHistory /\ steps = 0
    /\ script \in {LatePrepare, OldReportsOfOthers, OldReportOfAPromise, TwoLostDisks}

(* A behaviour follows its script to any point, and then takes any steps. *)
MCNext ==
    /\ \/ script # <<>> /\ Take(Head(script)) /\ script' = Tail(script) /\ steps' = steps
       \/ steps < StepsMax /\ HealingNext /\ script' = <<>> /\ steps' = steps + 1
    /\ Record

MCSpec == MCInit /\ [][MCNext]_modelVars

THEOREM TheInvariantOfTheProofHolds == MCSpec => [](Invariant /\ Agreement /\ AcknowledgedSurvives)
=============================================================================
