----------------------------- MODULE Checkpoint -----------------------------
(***************************************************************************)
(* How nodes save the checkpoint at an origin (impl/services/recovery).    *)
(* Any node saves, with no lock and no clock.                              *)
(*                                                                         *)
(* The manifest has a sequence number and sections, and each section names *)
(* chunks. A chunk is a pair of the number of the section for which it was *)
(* written, and a digest. A section that the manifest lacks has the number *)
(* 0.                                                                      *)
(*                                                                         *)
(* This module has the rules that nodes follow, and the origin's responses *)
(* are arguments of its actions. CheckpointMC takes all steps of Next, and *)
(* states what the promises assume of the origin. CheckpointTableMC adds   *)
(* the contents of a section. checkpoint.toml replays traces.              *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS Node, Name, Number, Content, Digest, ETag, Register, RemovalId

VARIABLES saver,      \* by node and name of a section: the save in progress
          seen,       \* by node: the manifests that it has read or published
          published,  \* the sections of these manifests
          chunksOf,   \* by section: the chunks that it names
          collected,  \* pairs of a section and a chunk that was deleted because that section did not name it
          settingsOf, \* by section: the settings that it has
          noted,      \* the settings of the published sections that the cluster has recorded
          removals,   \* the deletions that wait for a save, as records [node, id, stage]
          isRewound   \* whether somebody has put an earlier manifest back at the origin

ofSettings == <<settingsOf, noted>>
vars == <<saver, seen, published, chunksOf, collected, removals, ofSettings, isRewound>>

Chunk == (Number \ {0}) \X Digest
Setting == Register \X (Number \ {0})  \* a generation of a bucket or of the master keys
Section == [name : Name, number : Number, content : Content]
Manifest == [sequence : Number, sections : SUBSET Section, etag : ETag]

Idle == [step |-> "idle"]
SaverOf(n, name) == IF <<n, name>> \in DOMAIN saver THEN saver[n, name] ELSE Idle
Has(m, s) == IF s.number = 0 THEN \A t \in m.sections : t.name # s.name ELSE s \in m.sections

(* Old manifests and sections are forgotten, so that the cost of a replay is linear. *)
Kept == 16
IsLongBefore(s, t) == s.name = t.name /\ s.number + Kept < t.number
Newest(manifests) == {m \in manifests : Cardinality({k \in manifests : k.sequence > m.sequence}) < Kept}
IsPublished(s) == s \in published \/ \E t \in published : IsLongBefore(s, t)

See(n, m) ==
    /\ seen' = [seen EXCEPT ![n] = Newest(@) \cup {m}]
    /\ published' = m.sections \cup {s \in published : \A t \in m.sections : ~IsLongBefore(s, t)}

(* The node that builds a section and all nodes that use it must agree on its chunks. *)
Describe(s, named) ==
    /\ s \in DOMAIN chunksOf => named = chunksOf[s]
    /\ chunksOf' = [t \in {u \in DOMAIN chunksOf : ~IsLongBefore(u, s)} |-> chunksOf[t]] @@ (s :> named)

Init ==
    /\ saver = [k \in {} |-> Idle] /\ seen = [n \in Node |-> {}] /\ chunksOf = [s \in {} |-> {}]
    /\ published = {} /\ collected = {} /\ removals = {} /\ isRewound = FALSE
    /\ settingsOf = [s \in {} |-> {}] /\ noted = {}

ReadManifest(n, m, rewound) ==
    /\ See(n, m)
    /\ isRewound' = (isRewound \/ rewound)
    /\ UNCHANGED <<saver, chunksOf, collected, removals, ofSettings>>

(* The base is published before the registers are read, so its successor has later contents. *)
(* A node that finds the base damaged shares none of its chunks. After a crash or a failure, *)
(* a save begins here again.                                                                 *)
TakeSection(n, base, named) ==
    /\ IF base.number = 0 THEN named = {} ELSE IsPublished(base)
    /\ IF named = {} THEN UNCHANGED chunksOf ELSE Describe(base, named)
    /\ saver' = (<<n, base.name>> :> [step |-> "upload", base |-> base, named |-> named]) @@ saver
    /\ UNCHANGED <<seen, published, collected, removals, ofSettings, isRewound>>

(* A chunk is shared only with the predecessor, and otherwise named after the new section. *)
UploadSection(n, new, named, uploaded) ==
    /\ SaverOf(n, new.name).step = "upload"
    /\ new.number = saver[n, new.name].base.number + 1
    /\ \A c \in uploaded : c[1] = new.number
    /\ named \subseteq saver[n, new.name].named \cup uploaded
    /\ Describe(new, named)
    /\ saver' = [saver EXCEPT ![n, new.name] = [step |-> "publish", base |-> @.base, new |-> new]]
    /\ UNCHANGED <<seen, published, collected, removals, ofSettings, isRewound>>

(* A write with If-Match has replaced the manifest `old`, and changed the sections in `names`. *)
PublishManifest(n, old, names, etag) ==
    /\ \A name \in names : SaverOf(n, name).step = "publish"
    /\ \A name \in names : Has(old, saver[n, name].base)
    /\ See(n, [sequence |-> old.sequence + 1, etag |-> etag,
               sections |-> {s \in old.sections : s.name \notin names} \cup {saver[n, name].new : name \in names}])
    /\ saver' = [k \in DOMAIN saver \ ({n} \X names) |-> saver[k]]
    /\ UNCHANGED <<chunksOf, collected, removals, ofSettings, isRewound>>

(* From here on, a change that waits for the checkpoint is answered. *)
NoteManifest(n, sequence) == (\E m \in seen[n] : sequence <= m.sequence) /\ UNCHANGED vars

(* A chunk with a higher number may belong to a manifest that is on its way. *)
CollectChunks(section, named, garbage) ==
    /\ IsPublished(section)
    /\ Describe(section, named)
    /\ garbage \cap named = {}
    /\ \A c \in garbage : c[1] <= section.number
    /\ collected' = {g \in collected : ~IsLongBefore(g[1], section)} \cup {<<section, c>> : c \in garbage}
    /\ UNCHANGED <<saver, seen, published, removals, ofSettings, isRewound>>

-----------------------------------------------------------------------------
(* The node that builds a section and all nodes that note it must agree on its settings. *)
ListSettings(s, settings) ==
    /\ s \in DOMAIN settingsOf => settings = settingsOf[s]
    /\ settingsOf' = (s :> settings) @@ [t \in {u \in DOMAIN settingsOf : ~IsLongBefore(u, s)} |-> settingsOf[t]]
    /\ UNCHANGED <<saver, seen, published, chunksOf, collected, removals, isRewound>>

BuildSettings(s, settings) == ListSettings(s, settings) /\ UNCHANGED noted
NoteSettings(s, settings) == IsPublished(s) /\ ListSettings(s, settings) /\ noted' = noted \cup settings

(* From here on, a write-through that needs this generation of the register is acknowledged. *)
(* A recovery also accepts a checkpoint that was left at a former origin, until a pointer    *)
(* replaces it. So a node takes this step for each checkpoint. See CheckpointMoveMC.         *)
Covers(settings, register, generation) == \E s \in settings : s[1] = register /\ s[2] >= generation
RelyOnSettings(register, generation) == Covers(noted, register, generation) /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* The server does not read tables, so the shipment of a deletion waits for a save that began *)
(* after the deletion.                                                                        *)
Removal(n, id, stage) == [node |-> n, id |-> id, stage |-> stage]
SetRemovals(new) == removals' = new /\ UNCHANGED <<saver, seen, published, chunksOf, collected, ofSettings, isRewound>>
Advanced(n, from, to) == {IF r = Removal(n, r.id, from) THEN Removal(n, r.id, to) ELSE r : r \in removals}

DeferRemoval(n, id) == SetRemovals(removals \cup {Removal(n, id, "deferred")})
BeginSave(n) == SetRemovals(Advanced(n, "deferred", "saving"))
EndSave(n) == SetRemovals(Advanced(n, "saving", "saved"))
ShipRemoval(n, id) == Removal(n, id, "saved") \in removals /\ SetRemovals({r \in removals : r.id # id})

Next ==
    \/ \E n \in Node, m \in Manifest, rewound \in BOOLEAN : ReadManifest(n, m, rewound)
    \/ \E n \in Node, base \in Section, named \in SUBSET Chunk : TakeSection(n, base, named)
    \/ \E n \in Node, new \in Section, named, uploaded \in SUBSET Chunk : UploadSection(n, new, named, uploaded)
    \/ \E n \in Node : \E old \in seen[n], names \in SUBSET Name, etag \in ETag : PublishManifest(n, old, names, etag)
    \/ \E n \in Node, sequence \in Number : NoteManifest(n, sequence)
    \/ \E s \in Section, settings \in SUBSET Setting : BuildSettings(s, settings) \/ NoteSettings(s, settings)
    \/ \E register \in Register, generation \in Number : RelyOnSettings(register, generation)
    \/ \E section \in Section, named, garbage \in SUBSET Chunk : CollectChunks(section, named, garbage)
    \/ \E n \in Node, id \in RemovalId : DeferRemoval(n, id) \/ ShipRemoval(n, id)
    \/ \E n \in Node : BeginSave(n) \/ EndSave(n)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* All nodes see one history of each section, and none collects a chunk that this history    *)
(* still needs. The numbers of the sections give the order, so this holds in whichever order *)
(* the events of different nodes are replayed.                                               *)
NodesAgree ==
    ~isRewound =>
        /\ \A s, t \in published : s.name = t.name /\ s.number = t.number => s = t
        /\ \A g \in collected, s \in published \cap DOMAIN chunksOf :
               g[1].name = s.name /\ g[1].number <= s.number => g[2] \notin chunksOf[s]
=============================================================================
