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
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Node,
    Founders,     \* the members in epoch 0
    Epoch,        \* the numbers of the later memberships
    FirstVersion, \* 1, or 2 for a new cluster, which begins in the state in which an upgrade ends
    LossesMax

VARIABLES
    membership,   \* for each epoch so far: the members, which exclude spares and dead nodes
    epoch,        \* for each node: the epoch that it is in
    release,      \* for each node: the newest version that its installed release supports
    running,      \* the nodes that are up
    prepared,     \* for each node: the version whose format its disk has
    version,      \* for each node: the version that it has entered, or Undecided
    confirmed,    \* for each node, in memory: the nodes that have told it that they have prepared
    isRequested,  \* a request to finalize has passed its check
    lost,         \* the nodes that have lost a disk
    misread       \* the nodes that have got a frame that their release does not know

ofMembers == <<membership, epoch>>
vars == <<membership, epoch, release, running, prepared, version, confirmed, isRequested, lost, misread>>

Undecided == 0
Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Members(n) == membership[epoch[n]]
AllUpgraded == running = Node /\ \A n \in Node : release[n] = 2

Init ==
    /\ membership = (0 :> Founders)
    /\ epoch = [n \in Node |-> 0]
    /\ release = [n \in Node |-> FirstVersion]
    /\ running = Node
    /\ prepared = [n \in Node |-> FirstVersion]
    /\ version = [n \in Node |-> FirstVersion]
    /\ confirmed = [n \in Node |-> {}]
    /\ isRequested = (FirstVersion = 2)
    /\ lost = {}
    /\ misread = {}

(***************************************************************************)
(* What happens to a node. Install is both the upgrade and the rollback.   *)
(***************************************************************************)
Stop(n) ==
    /\ n \in running
    /\ running' = running \ {n}
    /\ confirmed' = [confirmed EXCEPT ![n] = {}]
    /\ UNCHANGED <<ofMembers, release, prepared, version, isRequested, lost, misread>>

Install(n, newest) ==
    /\ n \notin running
    /\ release' = [release EXCEPT ![n] = newest]
    /\ UNCHANGED <<ofMembers, running, prepared, version, confirmed, isRequested, lost, misread>>

LoseDisk(n) ==
    /\ n \notin running
    /\ Cardinality(lost) < LossesMax
    /\ lost' = lost \cup {n}
    /\ prepared' = [prepared EXCEPT ![n] = 1]
    /\ version' = [version EXCEPT ![n] = Undecided]
    /\ UNCHANGED <<ofMembers, release, running, confirmed, isRequested, misread>>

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
    /\ UNCHANGED <<ofMembers, release, confirmed, isRequested, lost, misread>>

(***************************************************************************)
(* Node n enters epoch k. Membership.tla says how the members change. Here *)
(* they may change in any way, provided that all nodes agree on each       *)
(* epoch.                                                                  *)
(***************************************************************************)
Enter(n, k, members) ==
    /\ k \in DOMAIN membership => members = membership[k]
    /\ membership' = (k :> members) @@ membership
    /\ epoch' = [epoch EXCEPT ![n] = k]
    /\ UNCHANGED <<release, running, prepared, version, confirmed, isRequested, lost, misread>>

(***************************************************************************)
(* Finalizing. Any node that has prepared asks the others to, so the crash *)
(* of the one that the operator asked does not stop it.                    *)
(***************************************************************************)
FinalizeUpgrade(n) ==
    /\ \A m \in Members(n) \cup {n} : m \in running /\ release[m] = 2
    /\ isRequested' = TRUE
    /\ prepared' = [prepared EXCEPT ![n] = 2]
    /\ confirmed' = [confirmed EXCEPT ![n] = @ \cup {n}]
    /\ UNCHANGED <<ofMembers, release, running, version, lost, misread>>

(* A disk takes the new format.  The node that has asked for it may have stopped, or may never *)
(* get the response.                                                                           *)
RaiseFormat(n) ==
    /\ n \in running /\ release[n] = 2 /\ isRequested
    /\ prepared' = [prepared EXCEPT ![n] = 2]
    /\ UNCHANGED <<ofMembers, release, running, version, confirmed, isRequested, lost, misread>>

PrepareVersion(n, m) ==
    /\ n \in running /\ prepared[n] = 2
    /\ m \in running /\ release[m] = 2
    /\ prepared' = [prepared EXCEPT ![m] = 2]
    /\ confirmed' = [confirmed EXCEPT ![n] = @ \cup {m}]
    /\ UNCHANGED <<ofMembers, release, running, version, isRequested, lost, misread>>

EnterVersion(n) ==
    /\ Members(n) \subseteq confirmed[n]
    /\ n \in confirmed[n]  \* n itself may have left the cluster
    /\ version' = [version EXCEPT ![n] = 2]
    /\ UNCHANGED <<ofMembers, release, running, prepared, confirmed, isRequested, lost, misread>>

(***************************************************************************)
(* Node n gets a frame from m, and follows its version. The first guard is *)
(* the handshake. It keeps out a node with the earlier release that has an *)
(* empty disk, or that was not a member.                                   *)
(***************************************************************************)
LearnVersion(n, m) ==
    /\ release[n] >= version[m]
    /\ n \in running /\ m \in running
    /\ misread' = IF version[m] > release[n] THEN misread \cup {n} ELSE misread
    /\ version' = [version EXCEPT ![n] = Max({@, version[m]})]
    /\ prepared' = [prepared EXCEPT ![n] = Max({@, version[m]})]
    /\ UNCHANGED <<ofMembers, release, running, confirmed, isRequested, lost>>

Progress ==
    \/ \E n \in Node : EnterVersion(n)
    \/ \E n, m \in Node : PrepareVersion(n, m) \/ LearnVersion(n, m)

Next ==
    \/ Progress
    \/ \E n \in Node : Stop(n) \/ LoseDisk(n) \/ FinalizeUpgrade(n) \/ RaiseFormat(n)
    \/ \E n \in Node, newest \in {1, 2} : Install(n, newest)
    \/ \E n \in Node, answering \in SUBSET Node : Start(n, answering)
    \/ \E n \in Node, k \in Epoch, members \in SUBSET Node : Enter(n, k, members)

Spec == Init /\ [][Next]_vars /\ WF_vars(Progress)
-----------------------------------------------------------------------------
NoUnknownFrameIsRead == misread = {}

NoUnknownDiskIsOpened == \A n \in running : prepared[n] <= release[n]

(* Whatever one node may write anywhere, all members that have kept their disks can read. *)
(* These are the members of one epoch: that in which the upgrade was finalized.           *)
NoUnknownFormatIsWritten ==
    \E k \in DOMAIN membership :
        \A n \in (membership[k] \cap running) \ lost, m \in Node : version[m] <= release[n]

RollbackIsPossibleUntilFinalize == ~isRequested => \A n \in Node : prepared[n] = 1 /\ version[n] <= 1

VersionOnlyRises == [][\A n \in Node : version'[n] < version[n] => LoseDisk(n)]_vars

FinalizingCompletes == <>[](AllUpgraded /\ \E n \in Node : prepared[n] = 2) => <>[](\A n \in Node : version[n] = 2)

THEOREM NoNodeReadsAFormatThatItDoesNotKnow ==
    Spec => [](NoUnknownFrameIsRead /\ NoUnknownDiskIsOpened /\ NoUnknownFormatIsWritten)
THEOREM EveryNodeCanGoBackUntilFinalize == Spec => []RollbackIsPossibleUntilFinalize
THEOREM ADiskKeepsItsVersion == Spec => VersionOnlyRises
THEOREM AnInterruptedFinalizationCompletes == Spec => FinalizingCompletes
=============================================================================
