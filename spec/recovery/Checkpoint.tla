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
(* Manifests and sections belong to a series. A new series begins when the *)
(* checkpoint moves to another origin, or when its manifest is lost.       *)
(*                                                                         *)
(* This module has the rules that nodes follow, and the origin's responses *)
(* are arguments of its actions. CheckpointMC takes all steps of Next, and *)
(* states what the promises assume of the origin. CheckpointTableMC adds   *)
(* the contents of a section, and CheckpointMoveMC has several series.     *)
(* checkpoint.toml replays traces.                                         *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS Node, Name, Number, Content, Digest, ETag, Register, RemovalId, Origin, SeriesId

VARIABLES saver,      \* by node and name of a section: the save in progress
          seen,       \* by node: the manifests that it has read or published
          published,  \* the sections of these manifests
          chunksOf,   \* by section: the chunks that it names
          collected,  \* pairs of a section and a chunk that was deleted because that section did not name it
          settingsOf, \* by section: the settings that it has
          noted,      \* pairs of a series and a setting of a published section that the cluster has recorded
          left,       \* the origins that the checkpoint has ever left
          retired,    \* the series that a recovery can no longer find at such an origin
          listed,     \* pairs of a node and a series of which it has listed chunks
          obsolete,   \* the series that a node has listed, and has then found replaced
          learned,    \* by node and name of a section of tables: what the node has learned since BeginSave
          removals,   \* the deletions that wait for a save, as records [node, name, id, stage]
          rewound     \* the series of which somebody has put an earlier manifest back at the origin

ofSettings == <<settingsOf, noted>>
ofSeries == <<left, retired, listed, obsolete>>
ofTables == <<learned, removals>>
vars == <<saver, seen, published, chunksOf, collected, ofTables, ofSettings, ofSeries, rewound>>

Chunk == (Number \ {0}) \X Digest
Setting == Register \X (Number \ {0})  \* a generation of a bucket or of the master keys
Series == [origin : Origin, id : SeriesId]
Section == [series : Series, name : Name, number : Number, content : Content, digest : Digest]
Manifest == [series : Series, sequence : Number, sections : SUBSET Section, etag : ETag]

Idle == [step |-> "idle"]
SaverOf(n, name) == IF <<n, name>> \in DOMAIN saver THEN saver[n, name] ELSE Idle
NumberIn(m, name) == IF \E s \in m.sections : s.name = name THEN (CHOOSE s \in m.sections : s.name = name).number ELSE 0
Has(m, s) == s.series = m.series /\ IF s.number = 0 THEN NumberIn(m, s.name) = 0 ELSE s \in m.sections
AreVersions(s, t) == s.name = t.name /\ s.series = t.series
AllSeen == UNION {seen[n] : n \in Node}
ListedAt(n, origin) == {l[2] : l \in {k \in listed : k[1] = n /\ k[2].origin = origin}}
WithDigest(n, name, digest) ==
    IF <<n, name>> \in DOMAIN learned THEN [learned EXCEPT ![n, name].digests = @ \cup {digest}] ELSE learned

(* Old manifests and sections are forgotten, so that the cost of a replay is linear. *)
Kept == 16
IsLongBefore(s, t) == s.number + Kept < t.number /\ AreVersions(s, t)
Oldest(manifests) == {m \in manifests : Cardinality({k \in manifests : k.sequence > m.sequence}) >= Kept}
IsPublished(s) == s \in published \/ \E t \in published : IsLongBefore(s, t)

(* The node that publishes a manifest and all nodes that read it must agree on its sections. *)
See(n, m) ==
    /\ \A k \in AllSeen : k.sequence = m.sequence /\ k.etag = m.etag /\ k.series = m.series => k.sections = m.sections
    /\ seen' = [seen EXCEPT ![n] = (@ \ Oldest({k \in @ : k.series = m.series})) \cup {m}]
    /\ published' = m.sections \cup {s \in published : \A t \in m.sections : ~IsLongBefore(s, t)}

(* The node that builds a section and all nodes that use it must agree on its chunks. *)
Describe(s, named) ==
    /\ s \in DOMAIN chunksOf => named = chunksOf[s]
    /\ chunksOf' = [t \in {u \in DOMAIN chunksOf : ~IsLongBefore(u, s)} |-> chunksOf[t]] @@ (s :> named)

Init ==
    /\ saver = [k \in {} |-> Idle] /\ seen = [n \in Node |-> {}] /\ chunksOf = [s \in {} |-> {}]
    /\ published = {} /\ collected = {} /\ removals = {} /\ rewound = {}
    /\ settingsOf = [s \in {} |-> {}] /\ noted = {} /\ learned = [k \in {} |-> {}]
    /\ left = {} /\ retired = {} /\ listed = {} /\ obsolete = {}

(* A node that finds no usable manifest begins a series without sections, which replaces no other *)
(* yet.                                                                                           *)
ReadManifest(n, m, isRewound) ==
    /\ See(n, m)
    /\ rewound' = IF isRewound THEN rewound \cup {m.series} ELSE rewound
    /\ obsolete' = IF m.sections = {} THEN obsolete ELSE obsolete \cup (ListedAt(n, m.series.origin) \ {m.series})
    /\ learned' = [k \in DOMAIN learned |->
           IF k[1] = n THEN [learned[k] EXCEPT !.numbers = @ \cup {<<m.series, NumberIn(m, k[2])>>}] ELSE learned[k]]
    /\ UNCHANGED <<saver, chunksOf, collected, removals, ofSettings, left, retired, listed>>

(* The base is published before the registers are read, so its successor has later contents. *)
(* A node that finds the base damaged shares none of its chunks. After a crash or a failure, *)
(* a save begins here again.                                                                 *)
TakeSection(n, base, named) ==
    /\ IF base.number = 0 THEN named = {} ELSE IsPublished(base)
    /\ IF named = {} THEN UNCHANGED chunksOf ELSE Describe(base, named)
    /\ saver' = (<<n, base.name>> :> [step |-> "upload", base |-> base, named |-> named]) @@ saver
    /\ UNCHANGED <<seen, published, collected, ofTables, ofSettings, ofSeries, rewound>>

(* A chunk is shared only with the predecessor, and otherwise named after the new section. *)
UploadSection(n, new, named, uploaded) ==
    /\ SaverOf(n, new.name).step = "upload"
    /\ new.series = saver[n, new.name].base.series
    /\ new.number = saver[n, new.name].base.number + 1
    /\ \A c \in uploaded : c[1] = new.number
    /\ named \subseteq saver[n, new.name].named \cup uploaded
    /\ Describe(new, named)
    /\ saver' = [saver EXCEPT ![n, new.name] = [step |-> "publish", base |-> @.base, new |-> new]]
    /\ learned' = WithDigest(n, new.name, new.digest)
    /\ UNCHANGED <<seen, published, collected, removals, ofSettings, ofSeries, rewound>>

(* A write with If-Match has replaced the manifest `old`, and changed the sections in `names`. *)
PublishManifest(n, old, names, etag) ==
    /\ \A name \in names : SaverOf(n, name).step = "publish"
    /\ \A name \in names : Has(old, saver[n, name].base)
    /\ See(n, [series |-> old.series, sequence |-> old.sequence + 1, etag |-> etag,
               sections |-> {s \in old.sections : s.name \notin names} \cup {saver[n, name].new : name \in names}])
    /\ saver' = [k \in DOMAIN saver \ ({n} \X names) |-> saver[k]]
    /\ UNCHANGED <<chunksOf, collected, ofTables, ofSettings, ofSeries, rewound>>

(* From here on, a change that waits for the checkpoint is answered. *)
NoteManifest(n, series, sequence) == (\E m \in seen[n] : m.series = series /\ sequence <= m.sequence) /\ UNCHANGED vars

(* A chunk with a higher number may belong to a manifest that is on its way. *)
CollectChunks(section, named, garbage) ==
    /\ IsPublished(section)
    /\ Describe(section, named)
    /\ garbage \cap named = {}
    /\ \A c \in garbage : c[1] <= section.number
    /\ collected' = {g \in collected : ~IsLongBefore(g[1], section)} \cup {<<section, c>> : c \in garbage}
    /\ UNCHANGED <<saver, seen, published, ofTables, ofSettings, ofSeries, rewound>>

-----------------------------------------------------------------------------
(* The node that builds a section and all nodes that note it must agree on its settings. *)
ListSettings(s, settings) ==
    /\ s \in DOMAIN settingsOf => settings = settingsOf[s]
    /\ settingsOf' = (s :> settings) @@ [t \in {u \in DOMAIN settingsOf : ~IsLongBefore(u, s)} |-> settingsOf[t]]
    /\ UNCHANGED <<saver, seen, published, chunksOf, collected, ofTables, ofSeries, rewound>>

BuildSettings(s, settings) == ListSettings(s, settings) /\ UNCHANGED noted
NoteSettings(s, settings) == IsPublished(s) /\ ListSettings(s, settings) /\ noted' = noted \cup ({s.series} \X settings)

(* From here on, a write-through that needs this generation of the register is acknowledged. *)
(* A recovery also accepts a checkpoint that was left at a former origin, until a pointer    *)
(* replaces it. So each origin that still has a checkpoint must have that generation.        *)
Covers(settings, register, generation) == \E s \in settings : s[1] = register /\ s[2] >= generation
NotedSeries == {pair[1] : pair \in noted}
NotedIn(series) == {pair[2] : pair \in {p \in noted : p[1] = series}}
NotedAt(origin) == {pair[2] : pair \in {p \in noted : p[1].origin = origin}}
RelyOnSettings(series, register, generation) ==
    /\ Covers(NotedIn(series), register, generation)
    /\ \A other \in NotedSeries \ retired : Covers(NotedAt(other.origin), register, generation)
    /\ UNCHANGED vars

-----------------------------------------------------------------------------
OnlySeriesChange == UNCHANGED <<saver, seen, published, chunksOf, collected, ofTables, ofSettings, rewound>>

LeaveOrigin(origin) == left' = left \cup {origin} /\ UNCHANGED <<retired, listed, obsolete>> /\ OnlySeriesChange

(* A series stays retired, because a slow node may note one of its manifests afterwards. *)
Retire(origin) == retired' = retired \cup {s \in {m.series : m \in AllSeen} : s.origin = origin /\ origin \in left}

(* Node n has deleted the manifest, or has replaced it with a pointer. *)
VacateOrigin(n, origin) ==
    /\ Retire(origin)
    /\ obsolete' = obsolete \cup {s \in ListedAt(n, origin) : origin \in left \/ s \notin NotedSeries}
    /\ UNCHANGED <<left, listed>> /\ OnlySeriesChange

(* The cluster can no longer write to the origin, so the operator must delete the checkpoint *)
(* there.                                                                                    *)
AbandonOrigin(origin) == Retire(origin) /\ UNCHANGED <<left, listed, obsolete>> /\ OnlySeriesChange

(* A node lists the chunks before it reads the manifest, because a series that begins later is no *)
(* garbage.                                                                                       *)
ListSeries(n, series) ==
    listed' = listed \cup {<<n, series>>} /\ UNCHANGED <<left, retired, obsolete>> /\ OnlySeriesChange
DeleteSeries(series) == series \in obsolete /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* The server does not read tables, so the shipment of a deletion waits for a save that began *)
(* after the deletion.                                                                        *)
Removal(n, name, id, stage) == [node |-> n, name |-> name, id |-> id, stage |-> stage]
SetRemovals(new) ==
    removals' = new /\ UNCHANGED <<seen, published, chunksOf, collected, ofSettings, ofSeries, rewound>>
Advanced(n, name, from, to) ==
    {IF r = Removal(n, name, r.id, from) THEN Removal(n, name, r.id, to) ELSE r : r \in removals}
Without(f, key) == [k \in DOMAIN f \ {key} |-> f[k]]
HasNoCheckpoint == \A s \in published : s.series.origin \in left
NoTables == ""  \* the digest of a bucket that has no tables to save

DeferRemoval(n, name, id) ==
    SetRemovals(removals \cup {Removal(n, name, id, "deferred")}) /\ UNCHANGED <<saver, learned>>

(* Registers that the node has read earlier do not count for this save. *)
BeginSave(n, name) ==
    /\ saver' = Without(saver, <<n, name>>)
    /\ learned' = (<<n, name>> :> [digests |-> {}, numbers |-> {}, hadNoCheckpoint |-> HasNoCheckpoint]) @@ learned
    /\ SetRemovals(Advanced(n, name, "deferred", "saving"))

ScanTables(n, name, digest) == learned' = WithDigest(n, name, digest) /\ SetRemovals(removals) /\ UNCHANGED saver

(* The section s has all changes from before a save if it has registers that were read during  *)
(* the save. So does the second successor of a version that was current during the save, since *)
(* its registers were read after the first successor was published.                            *)
IsRecent(s, save) ==
    \/ s.digest \in save.digests
    \/ \E current \in save.numbers : s.series = current[1] /\ s.number > current[2] + 1

EndSave(n, name) ==
    /\ <<n, name>> \in DOMAIN learned
    /\ \/ \E s \in published : s.name = name /\ IsRecent(s, learned[n, name])
       \/ NoTables \in learned[n, name].digests
       \/ learned[n, name].hadNoCheckpoint \/ HasNoCheckpoint
    /\ learned' = Without(learned, <<n, name>>)
    /\ SetRemovals(Advanced(n, name, "saving", "saved"))
    /\ UNCHANGED saver

ShipRemoval(n, name, id) ==
    /\ Removal(n, name, id, "saved") \in removals
    /\ SetRemovals({r \in removals : r.id # id})
    /\ UNCHANGED <<saver, learned>>

Next ==
    \/ \E n \in Node, m \in Manifest, isRewound \in BOOLEAN : ReadManifest(n, m, isRewound)
    \/ \E n \in Node, base \in Section, named \in SUBSET Chunk : TakeSection(n, base, named)
    \/ \E n \in Node, new \in Section, named, uploaded \in SUBSET Chunk : UploadSection(n, new, named, uploaded)
    \/ \E n \in Node : \E old \in seen[n], names \in SUBSET Name, etag \in ETag : PublishManifest(n, old, names, etag)
    \/ \E n \in Node, series \in Series, sequence \in Number : NoteManifest(n, series, sequence)
    \/ \E s \in Section, settings \in SUBSET Setting : BuildSettings(s, settings) \/ NoteSettings(s, settings)
    \/ \E series \in Series, register \in Register, generation \in Number : RelyOnSettings(series, register, generation)
    \/ \E section \in Section, named, garbage \in SUBSET Chunk : CollectChunks(section, named, garbage)
    \/ \E origin \in Origin : LeaveOrigin(origin) \/ AbandonOrigin(origin)
    \/ \E n \in Node, origin \in Origin : VacateOrigin(n, origin)
    \/ \E n \in Node, series \in Series : ListSeries(n, series)
    \/ \E series \in Series : DeleteSeries(series)
    \/ \E n \in Node, name \in Name, id \in RemovalId : DeferRemoval(n, name, id) \/ ShipRemoval(n, name, id)
    \/ \E n \in Node, name \in Name : BeginSave(n, name) \/ EndSave(n, name)
    \/ \E n \in Node, name \in Name, digest \in Digest : ScanTables(n, name, digest)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* All nodes see one history of each section, and none collects a chunk that this history    *)
(* still needs. The numbers of the sections give the order, so this holds in whichever order *)
(* the events of different nodes are replayed.                                               *)
NodesAgree ==
    \A s \in published : s.series \notin rewound =>
        /\ \A t \in published : s.number = t.number /\ AreVersions(s, t) => s = t
        /\ s \in DOMAIN chunksOf =>
               \A g \in collected : g[1].number <= s.number /\ AreVersions(g[1], s) => g[2] \notin chunksOf[s]
=============================================================================
