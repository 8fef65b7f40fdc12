---------------------------- MODULE CheckpointMC ----------------------------
(***************************************************************************)
(* All steps of Checkpoint, with an origin. The site may be lost in any    *)
(* state, so the invariants say that the origin alone is always enough.    *)
(*                                                                         *)
(* An ETag identifies a manifest. The origin of this model compares whole  *)
(* manifests instead, so one ETag suffices.                                *)
(***************************************************************************)
EXTENDS Checkpoint

VARIABLES manifest,  \* at the origin
          stored     \* pairs of a section's name and a chunk that has reached the origin

MCInit == Init /\ manifest \in [series : Series, sequence : {0}, sections : {{}}, etag : ETag] /\ stored = {}

NobodyRewinds == rewound' = {}

(* A read returns the current manifest, and a write succeeds only if it replaces that one. *)
ManifestIsAtomic ==
    \A n \in Node : seen'[n] # seen[n] =>
        \/ seen'[n] = seen[n] \cup {manifest}
        \/ manifest \in seen[n] /\ \E names \in SUBSET Name, etag \in ETag : PublishManifest(n, manifest, names, etag)

(* The origin has each chunk whose upload it has confirmed, until a node collects the chunk. *)
UploadsAreStored ==
    LET finished == {k \in DOMAIN saver' : SaverOf(k[1], k[2]).step = "upload" /\ saver'[k].step = "publish"}
    IN IF finished = {} THEN UNCHANGED stored
       ELSE \E k \in finished, named, uploaded \in SUBSET Chunk :
                /\ UploadSection(k[1], saver'[k].new, named, uploaded)
                /\ stored' = stored \cup ({k[2]} \X (uploaded \cap named))

History == LET new == UNION {seen'[n] \ seen[n] : n \in Node} IN manifest' \in IF new = {} THEN {manifest} ELSE new

MCNext == Next /\ NobodyRewinds /\ ManifestIsAtomic /\ UploadsAreStored /\ History
MCSpec == MCInit /\ [][MCNext]_<<vars, manifest, stored>>

FewManifests == manifest.sequence \in Number

(* These variables only restrict steps that CheckpointMoveMC and CheckpointTableMC check. *)
NoMovesOrTables == left = {} /\ listed = {} /\ DOMAIN learned = {}

(* Chunks and settings do not depend on each other, so each model has only one of the two. *)
NoSettings == DOMAIN settingsOf = {}
NoChunks == collected = {} /\ \A s \in DOMAIN chunksOf : chunksOf[s] = {}

(* Only the current manifest can be replaced, so larger models can ignore the earlier ones. *)
WithoutOldManifests == <<saver, {n \in Node : manifest \in seen[n]}, published, chunksOf, collected, manifest, stored>>

-----------------------------------------------------------------------------
(* A deletion may arrive at any later time, so a collected chunk counts as missing for good. *)
NoChunkIsMissing ==
    \A s \in manifest.sections : {s.name} \X chunksOf[s] \subseteq stored \ {<<g[1].name, g[2]>> : g \in collected}

(* No change is answered on the strength of a manifest that the origin has not had. *)
NotedIsPublished == \A n \in Node : ~ENABLED NoteManifest(n, manifest.series, manifest.sequence + 1)

(* No write-through is acknowledged on the strength of settings that the origin has not had. *)
ReliedIsPublished ==
    \A register \in Register, generation \in Number : (ENABLED RelyOnSettings(manifest.series, register, generation)) =>
        \E s \in published \cap DOMAIN settingsOf : Covers(settingsOf[s], register, generation)

(* A save reads the registers only after its base has reached the origin. *)
NoSaveIsAhead ==
    \A base \in {saver[k].base : k \in DOMAIN saver} :
        base.number = 0 \/ \E s \in manifest.sections : s.name = base.name /\ s.number >= base.number

THEOREM TheOriginAloneIsEnough == MCSpec => [](NoChunkIsMissing /\ NotedIsPublished /\ ReliedIsPublished)
THEOREM ASectionHasOneHistory == MCSpec => [](NodesAgree /\ NoSaveIsAhead)
=============================================================================
