------------------------------- MODULE Striping -------------------------------
(***************************************************************************)
(* One stripe: a part of a body, coded as shards on many nodes.            *)
(*                                                                         *)
(* The heads that name the stripe are on the replicas of its slot.  Its    *)
(* shards are mostly elsewhere, so a holder cannot tell by itself whether  *)
(* they are needed.  One rule protects them, and needs no clock:           *)
(*                                                                         *)
(*   A holder marks a shard, then gathers its reasons to delete it, and    *)
(*   deletes it only if the mark is still there.  Telling anybody that it  *)
(*   has the shard removes the mark.                                       *)
(*                                                                         *)
(* So a task that relies on a shard either is known to the holder's later  *)
(* questions, or has spoilt the answers to its earlier ones.               *)
(*                                                                         *)
(* A task is one attempt to write, accept, repair or delete.  What this    *)
(* leaves out, and why that is sound:                                      *)
(*                                                                         *)
(*  - Messages.  A reply names its task, and is in `seen' or `denied' from *)
(*    the moment that it is sent.  A task may count any subset of these at *)
(*    any later time, which covers loss, delay and duplication.            *)
(*  - Ballots.  Any head that one replica has accepted may yet be chosen   *)
(*    (Register.tla), so all of them count.                                *)
(*  - Placement and membership.  A task may store a shard on any node, and *)
(*    aim at any arrangement, whatever its view of the cluster is.         *)
(*                                                                         *)
(* Not covered here, but only by the simulator: racks, the stripes of      *)
(* unfinished uploads, and when a node that is leaving may be removed.     *)
(*                                                                         *)
(* StripingMC.tla states the promises.  The code is impl/node/erasure,     *)
(* and manifest.toml replays its events with these actions.                *)
(***************************************************************************)
EXTENDS Codes

VARIABLES
    disk,       \* the copies <<node, index>> that are fsynced
    corrupt,    \* those of them that no longer match their checksum
    wrong,      \* those that match it, but are not what the client's bytes encode to
    tainted,    \* the tasks that have computed such shards
    seen,       \* <<task, copy>>: the holder has reported to the task that it has the copy
    verified,   \* those of them for which it has read the copy, and compared its checksum
    marks,      \* <<task, copy>>: the task wants to delete the copy; in the holder's memory
    pins,       \* <<task, replica>>: a head that names the stripe is being accepted; in memory
    admits,     \* those of them for which the replica has found enough shards
    named,      \* the replicas with an accepted head that names the stripe
    denied      \* <<task, replica>>: the replica has reported to the task that it has no use for
                \* the stripe

files == <<disk, corrupt, wrong>>
vars == <<files, tainted, seen, verified, marks, pins, admits, named, denied>>

Init ==
    /\ disk = {} /\ corrupt = {} /\ wrong = {} /\ tainted = {} /\ seen = {} /\ verified = {}
    /\ marks = {} /\ pins = {} /\ admits = {} /\ named = {} /\ denied = {}

Of(t, pairs) == {p[2] : p \in {q \in pairs : q[1] = t}}
Without(t, pairs) == {p \in pairs : p[1] # t}
Unmarked(S) == {p \in marks : p[2] \notin S}

-----------------------------------------------------------------------------
(* Holders.                                                                *)

(* A shard's name says what it must contain, so to store it twice, or on *)
(* two nodes, is harmless.  A good copy is kept, a corrupt one replaced. *)
StoreShard(t, s) ==
    /\ disk' = disk \cup {s}
    /\ corrupt' = corrupt \ {s}
    /\ wrong' = IF t \in tainted /\ s \notin disk \ corrupt THEN wrong \cup {s} ELSE wrong
    /\ seen' = seen \cup {<<t, s>>}
    /\ marks' = Unmarked({s})
    /\ UNCHANGED <<tainted, verified, pins, admits, named, denied>>

(* The holder looks only at the names of its files.                        *)
FindShards(t, S) ==
    /\ S \subseteq disk
    /\ seen' = seen \cup ({t} \X S)
    /\ marks' = Unmarked(S)     \* the asker relies on them
    /\ UNCHANGED <<files, tainted, verified, pins, admits, named, denied>>

VerifyShards(t, S) ==
    /\ S \subseteq disk \ corrupt
    /\ verified' = verified \cup ({t} \X S)
    /\ marks' = Unmarked(S)     \* the asker may delete its own
    /\ UNCHANGED <<files, tainted, seen, pins, admits, named, denied>>

-----------------------------------------------------------------------------
(* Writing.  The coordinator proposes a head only after this.              *)
StoreStripe(t, c, counted) ==
    /\ counted \subseteq Of(t, seen)
    /\ IsDurable(c, counted)
    /\ UNCHANGED vars

(* That was long ago if the proposal was delayed, or an upload was         *)
(* completed days later.  So a replica checks for itself.                  *)
PinStripe(t, r) ==
    /\ pins' = pins \cup {<<t, r>>}
    /\ seen' = Without(t, seen)
    /\ UNCHANGED <<files, tainted, verified, marks, admits, named, denied>>

(* It does not ask for a spare shard: a head that is chosen must reach     *)
(* replicas that are behind, even while m holders are down.                *)
AdmitStripe(t, r, c, counted) ==
    /\ <<t, r>> \in pins
    /\ counted \subseteq Of(t, seen)
    /\ Decodable(c, IndexesOf(counted))
    /\ admits' = admits \cup {<<t, r>>}
    /\ UNCHANGED <<files, tainted, seen, verified, marks, pins, named, denied>>

(* The replica accepts the head (Accept of Register.tla).                  *)
NameStripe(t, r) ==
    /\ <<t, r>> \in admits
    /\ named' = named \cup {r}
    /\ UNCHANGED <<files, tainted, seen, verified, marks, pins, admits, denied>>

(* The pin stays until the head is durable, or has failed.                 *)
UnpinStripe(T, r) ==
    /\ pins' = pins \ (T \X {r})
    /\ admits' = admits \ (T \X {r})
    /\ UNCHANGED <<files, tainted, seen, verified, marks, named, denied>>

(* The last such head is replaced by one without the stripe.               *)
Unname(r) ==
    /\ named' = named \ {r}
    /\ UNCHANGED <<files, tainted, seen, verified, marks, pins, admits, denied>>

-----------------------------------------------------------------------------
(* Repair.  A source that is wanted itself is simply copied.               *)
RebuildShards(t, c, sources, wanted) ==
    /\ sources \subseteq disk
    /\ sources \cap corrupt = {}
    /\ CanRebuild(c, IndexesOf(sources), wanted)
    /\ tainted' = IF sources \cap (corrupt \cup wrong) = {} THEN tainted ELSE tainted \cup {t}
    /\ UNCHANGED <<files, seen, verified, marks, pins, admits, named, denied>>

-----------------------------------------------------------------------------
(* Deleting.                                                               *)
MarkShard(t, s) ==
    /\ marks' = Without(t, Unmarked({s})) \cup {<<t, s>>}
    /\ verified' = Without(t, verified)
    /\ denied' = Without(t, denied)
    /\ UNCHANGED <<files, tainted, seen, pins, admits, named>>

Delete(S) ==
    /\ disk' = disk \ S
    /\ corrupt' = corrupt \ S
    /\ wrong' = wrong \ S
    /\ marks' = Unmarked(S)
    /\ UNCHANGED <<tainted, seen, verified, pins, admits, named, denied>>

DenyStripe(t, r) ==
    /\ r \notin named
    /\ {p \in pins : p[2] = r} = {}
    /\ denied' = denied \cup {<<t, r>>}
    /\ UNCHANGED <<files, tainted, seen, verified, marks, pins, admits, named>>

(* Garbage.  A quorum would not do: one replica's head may yet be chosen.  *)
CollectShard(t, s, replicas) ==
    /\ <<t, s>> \in marks
    /\ replicas \subseteq Of(t, denied)
    /\ Delete({s})

(* A copy that has moved, or that two repairs have made twice.  Among      *)
(* tasks that aim at different arrangements, the last one to set its mark  *)
(* has removed the marks of the others from its own `target'.              *)
RetireShard(t, s, c, target, nodes) ==
    /\ <<t, s>> \in marks
    /\ s \notin target
    /\ IsWhole(c, target, nodes)
    /\ target \subseteq Of(t, verified)
    /\ Delete({s})

-----------------------------------------------------------------------------
(* Faults.                                                                 *)
Crash(n) ==
    /\ marks' = {p \in marks : p[2][1] # n}
    /\ pins' = {p \in pins : p[2] # n}
    /\ admits' = {p \in admits : p[2] # n}
    /\ UNCHANGED <<files, tainted, seen, verified, named, denied>>

LoseDisk(n) == Delete({s \in disk : s[1] = n})

Corrupt(s) ==
    /\ s \in disk \ corrupt
    /\ corrupt' = corrupt \cup {s}
    /\ UNCHANGED <<disk, wrong, tainted, seen, verified, marks, pins, admits, named, denied>>

(* A holder was killed between an fsync and its reply, or a power cut has  *)
(* undone a deletion.                                                      *)
Reappear(S) ==
    /\ disk' = disk \cup S
    /\ UNCHANGED <<corrupt, wrong, tainted, seen, verified, marks, pins, admits, named, denied>>
=============================================================================
