---------------------------- MODULE UpgradeSteps ----------------------------
(***************************************************************************)
(* The actions of Upgrade with any arguments that their guards allow. A    *)
(* trace that manifest.toml accepts is a behaviour of UpgradeSpec.         *)
(*                                                                         *)
(* This is wider than Spec in two ways. The members need not be all nodes, *)
(* because a real cluster has spares and dead nodes. And a node may learn  *)
(* a version at any time, because a handshake names no event of its        *)
(* sender.                                                                 *)
(***************************************************************************)
EXTENDS Upgrade

UpgradeNext ==
    \/ \E n : Stop(n) \/ LoseDisk(n)
    \/ \E n, v : Install(n, v) \/ LearnVersion(n, v)
    \/ \E n, S : Start(n, S) \/ FinalizeUpgrade(n, S) \/ EnterVersion(n, S)
    \/ \E n, m : PrepareVersion(n, m)

UpgradeSpec == Init /\ [][UpgradeNext]_vars
=============================================================================
