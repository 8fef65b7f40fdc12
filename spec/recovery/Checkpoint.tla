----------------------------- MODULE Checkpoint -----------------------------
(***************************************************************************)
(* How nodes save the checkpoint at an origin (impl/services/recovery).    *)
(* Any node saves, with no lock and no clock.                              *)
(*                                                                         *)
(* The manifest has a sequence number and sections. A section is a record  *)
(* [name, number, content], and names chunks. A chunk is a pair of the     *)
(* number of the section for which it was written, and a name.             *)
(*                                                                         *)
(* This module has the rules that nodes follow, and the origin's responses *)
(* are arguments of its actions. CheckpointMC adds the origin and a table  *)
(* with its files, and checks that the origin alone is always enough.      *)
(* checkpoint.toml replays traces.                                         *)
(***************************************************************************)
EXTENDS Naturals, TLC

VARIABLES saver,     \* by node and name of a section: the save in progress
          known,     \* by node: the highest sequence number that it has read or published
          removals,  \* the deletions that wait for a save, as records [node, id, stage]
          reports,   \* what all nodes have seen of published sections; only the invariants read this
          isRewound  \* whether somebody has put an earlier manifest back at the origin

vars == <<saver, known, removals, reports, isRewound>>

Idle == [step |-> "idle"]
SaverOf(n, name) == IF <<n, name>> \in DOMAIN saver THEN saver[n, name] ELSE Idle
KnownTo(n) == IF n \in DOMAIN known THEN known[n] ELSE 0
Learn(n, sequence) == known' = IF sequence > KnownTo(n) THEN (n :> sequence) @@ known ELSE known

(* Reports on old sections are dropped, so that the cost of a replay is linear. *)
SectionsKept == 16
Report(section, named, garbage) == [section |-> section, named |-> named, garbage |-> garbage]
IsLongBefore(s, t) == s.name = t.name /\ s.number + SectionsKept < t.number
Add(new) == reports' = new \cup {r \in reports : \A q \in new : ~IsLongBefore(r.section, q.section)}

Init == saver = [k \in {} |-> Idle] /\ known = [n \in {} |-> 0] /\ removals = {} /\ reports = {} /\ isRewound = FALSE

ReadManifest(n, sequence, sections, rewound) ==
    /\ Learn(n, sequence)
    /\ Add({Report(s, {}, {}) : s \in sections})
    /\ isRewound' = (isRewound \/ rewound)
    /\ UNCHANGED <<saver, removals>>

(* The base is chosen before the registers are read. After a crash or a failure, a save *)
(* begins here again.                                                                   *)
TakeSection(n, base, named) ==
    /\ saver' = (<<n, base.name>> :> [step |-> "upload", base |-> base, named |-> named]) @@ saver
    /\ UNCHANGED <<known, removals, reports, isRewound>>

(* A chunk is shared only with the predecessor, and otherwise named after the new section. *)
UploadSection(n, new, named, uploaded) ==
    /\ SaverOf(n, new.name).step = "upload"
    /\ new.number = saver[n, new.name].base.number + 1
    /\ \A c \in uploaded : c[1] = new.number
    /\ named \subseteq saver[n, new.name].named \cup uploaded
    /\ saver' = [saver EXCEPT ![n, new.name] = [step |-> "publish", base |-> @.base, new |-> new, named |-> named]]
    /\ UNCHANGED <<known, removals, reports, isRewound>>

(* Each change is a pair of a section in the manifest that If-Match has replaced, and its *)
(* successor.                                                                             *)
PublishManifest(n, sequence, changes) ==
    /\ \A c \in changes : SaverOf(n, c[2].name).step = "publish"
    /\ \A c \in changes : c[1] = saver[n, c[2].name].base
    /\ \A c \in changes : c[2] = saver[n, c[2].name].new
    /\ saver' = [k \in DOMAIN saver \ {<<n, c[2].name>> : c \in changes} |-> saver[k]]
    /\ Learn(n, sequence)
    /\ Add({Report(c[2], saver[n, c[2].name].named, {}) : c \in changes})
    /\ UNCHANGED <<removals, isRewound>>

(* From here on, a change that waits for the checkpoint is answered. *)
NoteManifest(n, sequence) == sequence <= KnownTo(n) /\ UNCHANGED vars

(* From here on, a write-through that needs this generation of the settings is acknowledged. *)
(* A recovery also accepts a checkpoint that was left at a former origin, until a pointer    *)
(* replaces it. So `saved` has the generation in each checkpoint. See CheckpointMoveMC.      *)
RelyOnSettings(generation, saved) == (\A g \in saved : generation <= g) /\ UNCHANGED vars

(* A chunk with a higher number may belong to a manifest that is on its way. *)
CollectChunks(section, named, garbage) ==
    /\ garbage \cap named = {}
    /\ \A c \in garbage : c[1] <= section.number
    /\ Add({Report(section, named, garbage)})
    /\ UNCHANGED <<saver, known, removals, isRewound>>

-----------------------------------------------------------------------------
(* The server does not read tables, so the shipment of a deletion waits for a save that began *)
(* after the deletion.                                                                        *)
Removal(n, id, stage) == [node |-> n, id |-> id, stage |-> stage]
SetRemovals(new) == removals' = new /\ UNCHANGED <<saver, known, reports, isRewound>>
Advanced(n, from, to) == {IF r = Removal(n, r.id, from) THEN Removal(n, r.id, to) ELSE r : r \in removals}

DeferRemoval(n, id) == SetRemovals(removals \cup {Removal(n, id, "deferred")})
BeginSave(n) == SetRemovals(Advanced(n, "deferred", "saving"))
EndSave(n) == SetRemovals(Advanced(n, "saving", "saved"))
ShipRemoval(n, id) == Removal(n, id, "saved") \in removals /\ SetRemovals({r \in removals : r.id # id})

Next ==
    \/ \E n, sequence, sections, rewound : ReadManifest(n, sequence, sections, rewound)
    \/ \E n, base, named : TakeSection(n, base, named)
    \/ \E n, new, named, uploaded : UploadSection(n, new, named, uploaded)
    \/ \E n, sequence, changes : PublishManifest(n, sequence, changes)
    \/ \E n, sequence : NoteManifest(n, sequence)
    \/ \E generation, saved : RelyOnSettings(generation, saved)
    \/ \E section, named, garbage : CollectChunks(section, named, garbage)
    \/ \E n, id : DeferRemoval(n, id) \/ ShipRemoval(n, id)
    \/ \E n : BeginSave(n) \/ EndSave(n)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* All nodes see one history of each section, and none collects a chunk that this history    *)
(* still needs. The numbers of the sections give the order, so this holds in whichever order *)
(* the events of different nodes are replayed.                                               *)
NodesAgree ==
    ~isRewound => \A r, q \in reports : r.section.name = q.section.name =>
        /\ r.section.number = q.section.number => r.section = q.section
        /\ r.section.number <= q.section.number => r.garbage \cap q.named = {}
=============================================================================
