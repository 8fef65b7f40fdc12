------------------------------ MODULE Failover ------------------------------
(***************************************************************************)
(* How Redis Cluster elects a replica in place of a failed master, after   *)
(* the sections "Replica election and promotion" and "Masters reply to     *)
(* replica vote request" of its specification.  The winner's epoch becomes *)
(* its configEpoch, and the highest configEpoch decides who owns a slot.   *)
(* So no two replicas may win the same epoch.                              *)
(*                                                                         *)
(* Only one shard has replicas.  Failure detection, delays and the ranks   *)
(* of replicas are left out, so an election may begin at any time.  Gossip *)
(* is not logged, so a node may know a higher epoch than the spec shows.   *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Shard,         \* the nodes of the shard that fails over
    FirstMaster,   \* the master of that shard at the start
    OtherMasters   \* the masters of the other shards

VARIABLES
    role,          \* [Node -> {"master", "replica", "candidate"}]
    epoch,         \* [Node -> Epoch]  a lower bound on currentEpoch; a candidate's election
    lastVote,      \* [Node -> Epoch]  lastVoteEpoch
    elections,     \* the set of [candidate, epoch] for all elections that have begun
    votes,         \* [Node -> the elections in which the node has voted for the candidate]
    won            \* the elections that were won

vars == <<role, epoch, lastVote, elections, votes, won>>

Node == Shard \cup OtherMasters
Epoch == Nat   \* models replace this set by a small one
Election(n, t) == [candidate |-> n, epoch |-> t]

(* The failed master counts towards the size of the cluster, but cannot vote. *)
HasMajority(election, given) ==
    2 * Cardinality({n \in OtherMasters : election \in given[n]}) > Cardinality(OtherMasters) + 1

Init ==
    /\ role = [n \in Node |-> IF n \in Shard \ {FirstMaster} THEN "replica" ELSE "master"]
    /\ epoch = [n \in Node |-> 0]
    /\ lastVote = [n \in Node |-> 0]
    /\ elections = {}
    /\ votes = [n \in Node |-> {}]
    /\ won = {}

StartElection(n, t) ==
    /\ role[n] # "master"
    /\ t > epoch[n]
    /\ role' = [role EXCEPT ![n] = "candidate"]
    /\ epoch' = [epoch EXCEPT ![n] = t]
    /\ elections' = elections \cup {Election(n, t)}
    /\ UNCHANGED <<lastVote, votes, won>>

VotesOncePerEpoch(n, t) == t > lastVote[n]

GrantVote(n, candidate, t) ==
    /\ role[n] = "master"
    /\ Election(candidate, t) \in elections
    /\ VotesOncePerEpoch(n, t)
    /\ t >= epoch[n]
    /\ epoch' = [epoch EXCEPT ![n] = t]
    /\ lastVote' = [lastVote EXCEPT ![n] = t]
    /\ votes' = [votes EXCEPT ![n] = @ \cup {Election(candidate, t)}]
    /\ UNCHANGED <<role, elections, won>>

BecomeMaster(n, t) ==
    /\ role[n] = "candidate"
    /\ t = epoch[n]
    /\ HasMajority(Election(n, t), votes)
    /\ role' = [role EXCEPT ![n] = "master"]
    /\ won' = won \cup {Election(n, t)}
    /\ UNCHANGED <<epoch, lastVote, elections, votes>>

(* The highest configEpoch that a node has won, or 0. *)
ConfigEpoch(n) ==
    LET epochs == {0} \cup {w.epoch : w \in {w \in won : w.candidate = n}}
    IN  CHOOSE t \in epochs : \A other \in epochs : t >= other

(* A node yields only to the winner of a later election.  A candidate keeps *)
(* its votes, because Redis does not cancel an election in this step.       *)
FollowWinner(n, winner) ==
    /\ n \in Shard
    /\ ConfigEpoch(winner) > (IF role[n] = "master" THEN ConfigEpoch(n) ELSE 0)
    /\ role' = [role EXCEPT ![n] = IF @ = "master" THEN "replica" ELSE @]
    /\ UNCHANGED <<epoch, lastVote, elections, votes, won>>

(* Redis logs a vote, saves it, and then sends it.  So a crash may undo a *)
(* vote that was logged, but only if no candidate has won with it.        *)
VotesUpTo(n, t) == [votes EXCEPT ![n] = {election \in @ : election.epoch <= t}]
CountedVotesSurvive(n, t) == \A election \in won : HasMajority(election, VotesUpTo(n, t))

(* A node starts with the role and the lastVoteEpoch that its nodes.conf has. *)
Restart(n, r, t) ==
    /\ t <= lastVote[n]
    /\ CountedVotesSurvive(n, t)
    /\ IF r = "master" THEN n \in OtherMasters \cup {FirstMaster} \/ ConfigEpoch(n) > 0 ELSE n \in Shard
    /\ role' = [role EXCEPT ![n] = r]
    /\ epoch' = [epoch EXCEPT ![n] = t]
    /\ lastVote' = [lastVote EXCEPT ![n] = t]
    /\ votes' = VotesUpTo(n, t)
    /\ UNCHANGED <<elections, won>>

Next ==
    \E n \in Node :
        \/ \E t \in Epoch : StartElection(n, t) \/ BecomeMaster(n, t)
        \/ \E candidate \in Node, t \in Epoch : GrantVote(n, candidate, t)
        \/ \E winner \in Node : FollowWinner(n, winner)
        \/ \E r \in {"master", "replica"}, t \in Epoch : Restart(n, r, t)

Spec == Init /\ [][Next]_vars

OneWinnerPerEpoch == \A a, b \in won : a.epoch = b.epoch => a = b
=============================================================================
