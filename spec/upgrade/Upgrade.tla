------------------------------ MODULE Upgrade ------------------------------
(***************************************************************************)
(* A rolling upgrade from cluster version 1 to 2. An operator replaces the *)
(* release of any node at any time, in either direction, and may finalize. *)
(* Nodes crash, and may lose their disks.                                  *)
(*                                                                         *)
(* Finalizing has two phases. First every node prepares: its disk takes    *)
(* the new format, which the earlier release refuses to open. Only then    *)
(* does a node enter the version, and write its formats: to other nodes,   *)
(* and to the origin and the log, which no handshake guards. Checking the  *)
(* releases would not be enough, as a node may be rolled back right after  *)
(* the check. The version only rises, so it needs no consensus.            *)
(*                                                                         *)
(* The code is in impl/protocol/upgrade.py, impl/cluster/version.py and    *)
(* impl/node/upgrades.py. manifest.toml replays their events.              *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS Node, LossesMax

VARIABLES
    release,      \* for each node: the newest version that its installed release supports
    running,      \* the nodes that are up
    prepared,     \* for each node: the version whose format its disk has
    version,      \* for each node: the version that it has entered, or Undecided
    confirmed,    \* for each node, in memory: the nodes that have told it that they have prepared
    isRequested,  \* a request to finalize has passed its check
    lost,         \* the nodes that have lost a disk
    misread       \* the nodes that have got a frame that their release does not know

vars == <<release, running, prepared, version, confirmed, isRequested, lost, misread>>

Undecided == 0
Max(S) == CHOOSE x \in S : \A y \in S : y <= x
AllUpgraded == running = Node /\ \A n \in Node : release[n] = 2

Init ==
    /\ release = [n \in Node |-> 1]
    /\ running = Node
    /\ prepared = [n \in Node |-> 1]
    /\ version = [n \in Node |-> 1]
    /\ confirmed = [n \in Node |-> {}]
    /\ isRequested = FALSE
    /\ lost = {}
    /\ misread = {}

(***************************************************************************)
(* What happens to a node. Install is both the upgrade and the rollback.   *)
(***************************************************************************)
Stop(n) ==
    /\ n \in running
    /\ running' = running \ {n}
    /\ confirmed' = [confirmed EXCEPT ![n] = {}]
    /\ UNCHANGED <<release, prepared, version, isRequested, lost, misread>>

Install(n, newest) ==
    /\ n \notin running
    /\ release' = [release EXCEPT ![n] = newest]
    /\ UNCHANGED <<running, prepared, version, confirmed, isRequested, lost, misread>>

LoseDisk(n) ==
    /\ n \notin running
    /\ Cardinality(lost) < LossesMax
    /\ lost' = lost \cup {n}
    /\ prepared' = [prepared EXCEPT ![n] = 1]
    /\ version' = [version EXCEPT ![n] = Undecided]
    /\ UNCHANGED <<release, running, confirmed, isRequested, misread>>

(***************************************************************************)
(* A node with an empty disk takes the version of the nodes that answer    *)
(* it. Only in a new cluster, where a majority is undecided, may it take   *)
(* the newest; this module begins later.                                   *)
(***************************************************************************)
Start(n, answering) ==
    /\ n \notin running
    /\ release[n] >= prepared[n]
    /\ \A m \in answering : m \in running /\ version[m] <= release[n]
    /\ running' = running \cup {n}
    /\ version' = [version EXCEPT ![n] = Max({1, @} \cup {version[m] : m \in answering})]
    /\ prepared' = [prepared EXCEPT ![n] = Max({@, version'[n]})]
    /\ UNCHANGED <<release, confirmed, isRequested, lost, misread>>

(***************************************************************************)
(* Finalizing. Any node that has prepared asks the others to, so the crash *)
(* of the one that the operator asked does not stop it.                    *)
(***************************************************************************)
FinalizeUpgrade(n, members) ==
    /\ \A m \in members : m \in running /\ release[m] = 2
    /\ isRequested' = TRUE
    /\ prepared' = [prepared EXCEPT ![n] = 2]
    /\ confirmed' = [confirmed EXCEPT ![n] = @ \cup {n}]
    /\ UNCHANGED <<release, running, version, lost, misread>>

PrepareVersion(n, m) ==
    /\ n \in running /\ prepared[n] = 2
    /\ m \in running /\ release[m] = 2
    /\ prepared' = [prepared EXCEPT ![m] = 2]
    /\ confirmed' = [confirmed EXCEPT ![n] = @ \cup {m}]
    /\ UNCHANGED <<release, running, version, isRequested, lost, misread>>

EnterVersion(n, members) ==
    /\ members \subseteq confirmed[n]
    /\ version' = [version EXCEPT ![n] = 2]
    /\ UNCHANGED <<release, running, prepared, confirmed, isRequested, lost, misread>>

(***************************************************************************)
(* Node n gets a frame of version v, and follows that.  The first guard is *)
(* the handshake. It keeps out a node that was given the earlier release   *)
(* together with an empty disk.                                            *)
(***************************************************************************)
LearnVersion(n, v) ==
    /\ release[n] >= v
    /\ n \in running
    /\ misread' = IF v > release[n] THEN misread \cup {n} ELSE misread
    /\ version' = [version EXCEPT ![n] = Max({@, v})]
    /\ prepared' = [prepared EXCEPT ![n] = Max({@, v})]
    /\ UNCHANGED <<release, running, confirmed, isRequested, lost>>

Progress ==
    \E n \in Node : EnterVersion(n, Node) \/ \E m \in running : PrepareVersion(n, m) \/ LearnVersion(n, version[m])

Next ==
    \/ Progress
    \/ \E n \in Node : Stop(n) \/ LoseDisk(n) \/ FinalizeUpgrade(n, Node)
    \/ \E n \in Node : (\E newest \in {1, 2} : Install(n, newest)) \/ (\E some \in SUBSET Node : Start(n, some))

Spec == Init /\ [][Next]_vars /\ WF_vars(Progress)
-----------------------------------------------------------------------------
NoUnknownFrameIsRead == misread = {}

NoUnknownDiskIsOpened == \A n \in running : prepared[n] <= release[n]

(* Whatever one node may write anywhere, all nodes that have kept their disks can read. *)
NoUnknownFormatIsWritten == \A n \in running \ lost, m \in Node : version[m] <= release[n]

RollbackIsPossibleUntilFinalize == ~isRequested => \A n \in Node : prepared[n] = 1 /\ version[n] <= 1

FinalizingCompletes == <>[](AllUpgraded /\ \E n \in Node : prepared[n] = 2) => <>[](\A n \in Node : version[n] = 2)

THEOREM NoNodeReadsAFormatThatItDoesNotKnow ==
    Spec => [](NoUnknownFrameIsRead /\ NoUnknownDiskIsOpened /\ NoUnknownFormatIsWritten)
THEOREM EveryNodeCanGoBackUntilFinalize == Spec => []RollbackIsPossibleUntilFinalize
THEOREM AnInterruptedFinalizationCompletes == Spec => FinalizingCompletes
=============================================================================
