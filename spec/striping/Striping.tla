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
(*  - Placement.  A task may store a shard on any node, and aim at any     *)
(*    arrangement.                                                         *)
(*  - The order of epochs.  Nodes agree on what each epoch says, but may   *)
(*    be in any epoch.  So the promises protect the heads of the replicas  *)
(*    that keep the slot through all epochs.                               *)
(*                                                                         *)
(* Not covered here, but only by the simulator: racks, the stripes of      *)
(* unfinished uploads, and when a node that is leaving may be removed.     *)
(*                                                                         *)
(* The models state the promises that need history.  The code is           *)
(* impl/node/erasure, and manifest.toml replays its events.                *)
(***************************************************************************)
EXTENDS Codes

CONSTANTS
    Node, Disk, Task, Epoch,
    Code,       \* the codes that a stripe may have
    Copy,       \* the pairs <<node, index>> that may be stored
    View        \* records [epoch, replicas, active]: the replicas of the stripe's slot in an epoch,
                \* and the number of nodes that take shards

VARIABLES
    code,       \* part of the stripe's name, so it never changes
    views,      \* the views that any node has had
    entered,    \* <<node, <<epoch, replicas>>>>: the last epoch that the node has entered since its start
    disk,       \* the copies <<node, index>> that are fsynced
    corrupt,    \* those of them that no longer match their checksum
    wrong,      \* those that match it, but are not what the client's bytes encode to
    tainted,    \* the tasks that have computed such shards
    seen,       \* <<task, copy>>: the holder has reported to the task that it has the copy
    verified,   \* <<task, copy, view>>: it has also read the copy, and compared its checksum
    marks,      \* <<task, copy>>: the task wants to delete the copy; in the holder's memory
    pins,       \* <<task, replica>>: a head that names the stripe is being accepted; in memory
    admits,     \* those of them for which the replica has found enough shards
    named,      \* the replicas with an accepted head that names the stripe
    references, \* <<task, replica>>: one such head is committed; the task tells heads apart
    isStored,   \* a writer has stored enough shards to survive a loss
    denied      \* <<task, replica, view>>: the replica has reported to the task that it has no
                \* use for the stripe

files == <<disk, corrupt, wrong>>
layout == <<code, views, entered>>
heads == <<named, references, isStored>>
vars == <<layout, files, tainted, seen, verified, marks, pins, admits, heads, denied>>

Init ==
    /\ code \in Code /\ views = {} /\ entered = {}
    /\ disk = {} /\ corrupt = {} /\ wrong = {} /\ tainted = {} /\ seen = {} /\ verified = {}
    /\ marks = {} /\ pins = {} /\ admits = {} /\ named = {} /\ denied = {}
    /\ references = {} /\ isStored = FALSE

Of(t, pairs) == {p[2] : p \in {q \in pairs : q[1] = t}}
Without(t, pairs) == {p \in pairs : p[1] # t}
Unmarked(S) == {p \in marks : p[2] \notin S}

(* Enter of MovingRegister.tla, whose replay checks that the epochs follow *)
(* each other by moves.                                                    *)
EnterEpoch(n, epoch, replicas) ==
    /\ entered' = Without(n, entered) \cup {<<n, <<epoch, replicas>>>>}
    /\ UNCHANGED <<code, views, files, tainted, seen, verified, marks, pins, admits, heads, denied>>

IsIn(n, v) == IF Of(n, entered) = {} THEN v.epoch = 0 ELSE <<v.epoch, v.replicas>> \in Of(n, entered)
ViewsOf(n) == {v \in views : IsIn(n, v)}

(* A node looks up the membership.  Writers, holders and replicas all do   *)
(* so, and must agree, so that no task can choose whom it has to ask.      *)
LocateStripe(n, v) ==
    /\ IsIn(n, v)
    /\ \A other \in views : other.epoch = v.epoch => other = v
    /\ views' = views \cup {v}
    /\ UNCHANGED <<code, entered, files, tainted, seen, verified, marks, pins, admits, heads, denied>>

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
    /\ UNCHANGED <<layout, tainted, verified, pins, admits, heads, denied>>

(* The holder looks only at the names of its files.                        *)
FindShards(t, S) ==
    /\ S \subseteq disk
    /\ seen' = seen \cup ({t} \X S)
    /\ marks' = Unmarked(S)     \* the asker relies on them
    /\ UNCHANGED <<layout, files, tainted, verified, pins, admits, heads, denied>>

VerifyShards(t, S) ==
    /\ S \subseteq disk \ corrupt
    /\ verified' = verified \cup UNION {{t} \X {s} \X ViewsOf(s[1]) : s \in S}
    /\ marks' = Unmarked(S)     \* the asker may delete its own
    /\ UNCHANGED <<layout, files, tainted, seen, pins, admits, heads, denied>>

-----------------------------------------------------------------------------
(* Writing.                                                                *)
NotesStored ==
    /\ isStored' = TRUE
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, named, references, denied>>

(* The coordinator proposes a head only after this.                        *)
StoreStripe(t, counted) ==
    /\ counted \subseteq Of(t, seen)
    /\ IsDurable(code, counted)
    /\ NotesStored

(* The only node of a cluster stores every shard.  Its disks take the      *)
(* place of nodes in `onDisks'.                                            *)
StoreOnDisks(t, n, onDisks) ==
    /\ \E v \in views : v.active = 1
    /\ {n} \X Indexes(code) \subseteq Of(t, seen)
    /\ IsDurable(code, onDisks)
    /\ NotesStored

(* That was long ago if the proposal was delayed, or an upload was         *)
(* completed days later.  So a replica checks for itself.                  *)
PinStripe(t, r) ==
    /\ pins' = pins \cup {<<t, r>>}
    /\ seen' = Without(t, seen)
    /\ UNCHANGED <<layout, files, tainted, verified, marks, admits, heads, denied>>

(* It does not ask for a spare shard: a head that is chosen must reach     *)
(* replicas that are behind, even while m holders are down.                *)
AdmitStripe(t, r, counted) ==
    /\ <<t, r>> \in pins
    /\ counted \subseteq Of(t, seen)
    /\ Decodable(code, IndexesOf(counted))
    /\ admits' = admits \cup {<<t, r>>}
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, heads, denied>>

(* The replica accepts the head (Accept of Register.tla).                  *)
NameStripe(t, r) ==
    /\ <<t, r>> \in admits
    /\ named' = named \cup {r}
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, references, isStored, denied>>

(* A head is committed.  The replica need not have admitted the stripe,    *)
(* because its previous head may name it too, or the stripe may be lost.   *)
(* This is a replica's first step that a trace orders after the proposal.  *)
ReferenceStripe(t, r) ==
    /\ isStored     \* by any task
    /\ references' = references \cup {<<t, r>>}
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, named, isStored, denied>>

ReleaseStripe(T, r) ==
    /\ references' = references \ (T \X {r})
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, named, isStored, denied>>

(* The pin stays until the head is durable, or has failed.                 *)
UnpinStripe(T, r) ==
    /\ pins' = pins \ (T \X {r})
    /\ admits' = admits \ (T \X {r})
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, heads, denied>>

(* The last such head is replaced by one without the stripe.               *)
Unname(r) ==
    /\ named' = named \ {r}
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, references, isStored, denied>>

-----------------------------------------------------------------------------
(* Repair.  A source that is wanted itself is simply copied.               *)
RebuildShards(t, sources, wanted) ==
    /\ sources \subseteq disk
    /\ sources \cap corrupt = {}
    /\ CanRebuild(code, IndexesOf(sources), wanted)
    /\ tainted' = IF sources \cap (corrupt \cup wrong) = {} THEN tainted ELSE tainted \cup {t}
    /\ UNCHANGED <<layout, files, seen, verified, marks, pins, admits, heads, denied>>

-----------------------------------------------------------------------------
(* Deleting.                                                               *)
MarkShard(t, s) ==
    /\ marks' = Without(t, Unmarked({s})) \cup {<<t, s>>}
    /\ verified' = Without(t, verified)
    /\ denied' = Without(t, denied)
    /\ UNCHANGED <<layout, files, tainted, seen, pins, admits, heads>>

Delete(S) ==
    /\ disk' = disk \ S
    /\ corrupt' = corrupt \ S
    /\ wrong' = wrong \ S
    /\ marks' = Unmarked(S)
    /\ UNCHANGED <<layout, tainted, seen, verified, pins, admits, heads, denied>>

DenyStripe(t, r) ==
    /\ r \notin named
    /\ {p \in references : p[2] = r} = {}
    /\ {p \in pins : p[2] = r} = {}
    /\ denied' = denied \cup {<<t, r, v>> : v \in ViewsOf(r)}
    /\ UNCHANGED <<layout, files, tainted, seen, verified, marks, pins, admits, heads>>

(* A holder deletes by the view of its present epoch, and counts only      *)
(* replies that were given in that view.                                   *)
MayDelete(t, s, v) ==
    /\ <<t, s>> \in marks
    /\ IsIn(s[1], v)

(* Garbage.  A quorum would not do: one replica's head may yet be chosen.  *)
CollectShard(t, s, v) ==
    /\ MayDelete(t, s, v)
    /\ \A r \in v.replicas : <<t, r, v>> \in denied
    /\ Delete({s})

(* A copy that has moved, or that two repairs have made twice.  Among      *)
(* tasks that aim at different arrangements, the last one to set its mark  *)
(* has removed the marks of the others from its own `target'.              *)
RetireShard(t, s, target, v) ==
    /\ MayDelete(t, s, v)
    /\ s \notin target
    /\ IsWhole(code, target, v.active)
    /\ {t} \X target \X {v} \subseteq verified
    /\ Delete({s})

-----------------------------------------------------------------------------
(* Faults.                                                                 *)
Crash(n) ==
    /\ marks' = {p \in marks : p[2][1] # n}
    /\ pins' = {p \in pins : p[2] # n}
    /\ admits' = {p \in admits : p[2] # n}
    /\ entered' = Without(n, entered)
    /\ UNCHANGED <<code, views, files, tainted, seen, verified, heads, denied>>

LoseDisk(n) == Delete({s \in disk : s[1] = n})

Corrupt(s) ==
    /\ s \in disk \ corrupt
    /\ corrupt' = corrupt \cup {s}
    /\ UNCHANGED <<layout, disk, wrong, tainted, seen, verified, marks, pins, admits, heads, denied>>

(* A holder was killed between an fsync and its reply, or a power cut has  *)
(* undone a deletion.                                                      *)
Reappear(S) ==
    /\ disk' = disk \cup S
    /\ UNCHANGED <<layout, corrupt, wrong, tainted, seen, verified, marks, pins, admits, heads, denied>>

-----------------------------------------------------------------------------
Next ==
    \/ \E n \in Node, v \in View : LocateStripe(n, v)
    \/ \E n \in Node, epoch \in Epoch, replicas \in SUBSET Node : EnterEpoch(n, epoch, replicas)
    \/ \E t \in Task :
           \/ \E s \in Copy : StoreShard(t, s) \/ MarkShard(t, s)
           \/ \E S \in SUBSET Copy : FindShards(t, S) \/ VerifyShards(t, S) \/ StoreStripe(t, S)
           \/ \E n \in Node, S \in SUBSET (Disk \X Indexes(code)) : StoreOnDisks(t, n, S)
           \/ \E r \in Node : PinStripe(t, r) \/ NameStripe(t, r) \/ ReferenceStripe(t, r) \/ DenyStripe(t, r)
           \/ \E r \in Node, S \in SUBSET Copy : AdmitStripe(t, r, S)
           \/ \E S \in SUBSET Copy, wanted \in SUBSET Indexes(code) : RebuildShards(t, S, wanted)
           \/ \E s \in Copy, v \in views : CollectShard(t, s, v)
           \/ \E s \in Copy, S \in SUBSET Copy, v \in views : RetireShard(t, s, S, v)
    \/ \E T \in SUBSET Task, r \in Node : UnpinStripe(T, r) \/ ReleaseStripe(T, r)
    \/ \E n \in Node : Unname(n) \/ Crash(n) \/ LoseDisk(n)
    \/ \E s \in Copy : Corrupt(s)
    \/ \E S \in SUBSET Copy : Reappear(S)

Spec == Init /\ [][Next]_vars

Good == disk \ (corrupt \cup wrong)

(* Readers take any shards that match their checksums.                     *)
DecodedIsWritten == wrong = {}
=============================================================================
