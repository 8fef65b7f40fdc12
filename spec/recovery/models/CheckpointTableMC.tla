-------------------------- MODULE CheckpointTableMC -------------------------
(***************************************************************************)
(* Nodes that follow Checkpoint for one section: a table in a write-back   *)
(* bucket. Commit v makes the table name the file v. A node that pauses    *)
(* before Publish stands for a late request.                               *)
(*                                                                         *)
(* This model takes only some steps of Next. It adds duties of the nodes   *)
(* that traces do not show: which commit a section has, and that its file  *)
(* is shipped first. Chunks are left to CheckpointMC.                      *)
(***************************************************************************)
EXTENDS Checkpoint

CONSTANT Shipper

VARIABLES table,     \* the last commit
          files,     \* the files in the cluster
          queued,    \* the files that wait to be shipped, even if they are deleted (Order.tla)
          shipped,   \* the files at the origin
          manifest,  \* at the origin
          recorded,  \* the commit of a manifest that the cluster has noted
          taken      \* by node: the commit that it has read

ofFiles == <<table, files, queued, shipped>>

TheSeries == CHOOSE s \in Series : TRUE
Table(number, commit) ==
    [series |-> TheSeries, name |-> "tables", number |-> number, content |-> commit, digest |-> ToString(commit)]
TableIn(m) == CHOOSE s \in m.sections : TRUE
Saver(n) == SaverOf(n, "tables")

MCInit ==
    /\ Init
    /\ table = 0 /\ files = {0} /\ queued = {} /\ shipped = {0}
    /\ manifest \in [series : Series, sequence : {1}, sections : {{Table(1, 0)}}, etag : ETag]
    /\ recorded = 0 /\ taken = [n \in Node |-> 0]

Commit ==
    /\ table + 1 \in Content /\ table' = table + 1
    /\ files' = files \cup {table'} /\ queued' = queued \cup {table'}
    /\ UNCHANGED <<vars, shipped>>

\* A client deletes a file that the table no longer names. If it was not shipped, it stays queued.
Expire(f) == f < table /\ files' = files \ {f} /\ queued' = queued /\ UNCHANGED <<vars, table, shipped>>

Ship(f) == shipped' = shipped \cup {f} /\ queued' = queued \ {f} /\ UNCHANGED <<vars, table, files>>

\* The first manifest stands for one that the cluster has published, so a node has seen it before any deletion.
Remove(f) ==
    \/ published # {} /\ removals = {} /\ DeferRemoval(Shipper, "tables", f) /\ UNCHANGED ofFiles
    \/ (\E r \in removals : r.stage = "deferred") /\ BeginSave(Shipper, "tables") /\ UNCHANGED ofFiles
    \/ ScanTables(Shipper, "tables", ToString(table)) /\ UNCHANGED ofFiles
    \/ EndSave(Shipper, "tables") /\ UNCHANGED ofFiles
    \/ ShipRemoval(Shipper, "tables", f) /\ shipped' = shipped \ {f} /\ UNCHANGED <<table, files, queued>>

Read(n) == manifest \notin seen[n] /\ ReadManifest(n, manifest, FALSE) /\ UNCHANGED <<manifest, recorded, taken>>

\* A base that is already stale is left out, because it cannot be published.
Take(n) ==
    /\ manifest \in seen[n] /\ manifest.sequence + 1 \in Number
    /\ TakeSection(n, TableIn(manifest), {})
    /\ taken' = [taken EXCEPT ![n] = table]
    /\ UNCHANGED <<manifest, recorded>>

Upload(n) ==
    /\ Saver(n).step = "upload"
    /\ taken[n] \notin queued  \* the backlog is drained
    /\ UploadSection(n, Table(Saver(n).base.number + 1, taken[n]), {}, {})
    /\ taken' = [taken EXCEPT ![n] = 0]
    /\ UNCHANGED <<manifest, recorded>>

Publish(n) ==
    /\ manifest \in seen[n]
    /\ PublishManifest(n, manifest, {"tables"}, manifest.etag)
    /\ manifest' \in seen'[n] \ seen[n]
    /\ UNCHANGED <<recorded, taken>>

Note(n) ==
    /\ \E s \in published : NoteManifest(n, TheSeries, s.number) /\ recorded' = s.content
    /\ recorded' > recorded
    /\ UNCHANGED <<manifest, taken>>

MCNext ==
    \/ /\ \/ Commit \/ (\E f \in files : Expire(f))
          \/ (\E f \in queued : Ship(f)) \/ (\E f \in shipped \ files : Remove(f))
       /\ UNCHANGED <<manifest, recorded, taken>>
    \/ /\ \E n \in Node : Read(n) \/ Take(n) \/ Upload(n) \/ Publish(n) \/ Note(n)
       /\ UNCHANGED ofFiles

MCSpec == MCInit /\ [][MCNext]_<<vars, ofFiles, manifest, recorded, taken>>

\* No section has chunks here, and it matters only whether a node has seen the current manifest.
Relevant ==
    <<saver, {n \in Node : manifest \in seen[n]}, published, ofTables, ofFiles, manifest, recorded,
      [n \in Node |-> IF Saver(n).step = "upload" THEN taken[n] ELSE 0]>>

NoFileIsMissing == TableIn(manifest).content \in shipped
RecordedIsSaved == recorded <= TableIn(manifest).content

THEOREM TheOriginHasTheRecordedTable == MCSpec => [](NoFileIsMissing /\ RecordedIsSaved)
=============================================================================
