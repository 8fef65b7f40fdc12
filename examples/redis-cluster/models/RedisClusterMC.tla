--------------------------- MODULE RedisClusterMC ---------------------------
(* A bound on epochs, with which TLC can check Failover. *)
EXTENDS Failover, TLC

CONSTANT MaxEpoch

MCEpoch == 0..MaxEpoch

Symmetry == Permutations(Shard \ {FirstMaster}) \cup Permutations(OtherMasters)
=============================================================================
