---------------------------- MODULE CheckpointMC ----------------------------
(***************************************************************************)
(* Nodes that follow Checkpoint for one section: a table in a write-back   *)
(* bucket.                                                                 *)
(*                                                                         *)
(* The site may be lost in any state, so the invariants say that the       *)
(* origin alone is always enough. A node that pauses before Publish or     *)
(* Delete stands for a late request.                                       *)
(*                                                                         *)
(* Commit v makes the table name the file v. Its saved form is one chunk,  *)
(* whose content is the same for every second commit: settings do change   *)
(* back.                                                                   *)
(***************************************************************************)
EXTENDS Checkpoint

CONSTANTS Node, Shipper, Commits, Manifests

VARIABLES table,     \* the last commit
          files,     \* the files in the cluster
          shipped,   \* the files at the origin
          history,   \* the commit of each manifest that the origin has had, by its number
          manifest,  \* at the origin: the section, and the chunks that it names
          chunks,    \* at the origin
          recorded,  \* the commit of a manifest that the cluster has noted
          taken,     \* by node: the commit that it has read
          doomed     \* the chunks that a collector is about to delete

ofFiles == <<table, files, shipped>>
ofOrigin == <<history, manifest, chunks, doomed>>

Section(number, commit) == [name |-> "tables", number |-> number, content |-> commit]
Chunk(number, commit) == <<number, commit % 2>>
Saver(n) == SaverOf(n, "tables")
Number == manifest.section.number

MCInit ==
    /\ Init
    /\ table = 0 /\ files = {0} /\ shipped = {0}
    /\ manifest = [section |-> Section(0, 0), named |-> {Chunk(0, 0)}] /\ chunks = manifest.named /\ history = 0 :> 0
    /\ recorded = 0 /\ taken = [n \in Node |-> 0] /\ doomed = {}

Commit == table < Commits /\ table' = table + 1 /\ files' = files \cup {table + 1} /\ UNCHANGED <<vars, shipped>>

\* A client deletes a file that the table no longer names. If it was not shipped, it never will be.
Expire(f) == f < table /\ files' = files \ {f} /\ UNCHANGED <<vars, table, shipped>>

Ship(f) == shipped' = shipped \cup {f} /\ UNCHANGED <<vars, table, files>>

\* A save that began after the deletion of f ends only once a later commit is recorded.
Remove(f) ==
    \/ removals = {} /\ DeferRemoval(Shipper, f) /\ UNCHANGED ofFiles
    \/ BeginSave(Shipper) /\ UNCHANGED ofFiles
    \/ (\A r \in removals : recorded > r.id) /\ EndSave(Shipper) /\ UNCHANGED ofFiles
    \/ ShipRemoval(Shipper, f) /\ shipped' = shipped \ {f} /\ UNCHANGED <<table, files>>

Read(n) == ReadManifest(n, Number, {manifest.section}, FALSE) /\ UNCHANGED <<ofOrigin, recorded, taken>>

\* A base that is already stale is left out, because it cannot be published.
Take(n) ==
    /\ KnownTo(n) = Number /\ Number < Manifests
    /\ TakeSection(n, manifest.section, manifest.named)
    /\ taken' = [taken EXCEPT ![n] = table]
    /\ UNCHANGED <<ofOrigin, recorded>>

\* The node tries any number for the chunk, with and without an upload. UploadSection decides.
Upload(n) ==
    /\ Saver(n).step = "upload"
    /\ taken[n] \notin files \ shipped  \* the backlog is drained
    /\ taken[n] \in files \cup shipped  \* and no deletion has overtaken a shipment
    /\ \E number \in 0..Manifests :
           LET shared == {c \in Saver(n).named : c[2] = taken[n] % 2}
               named == IF shared = {} THEN {Chunk(number, taken[n])} ELSE shared
           IN \E uploaded \in SUBSET (named \ shared) :
               /\ UploadSection(n, Section(Saver(n).base.number + 1, taken[n]), named, uploaded)
               /\ chunks' = chunks \cup uploaded
    /\ taken' = [taken EXCEPT ![n] = 0]
    /\ UNCHANGED <<history, manifest, doomed, recorded>>

Publish(n) ==
    /\ Saver(n).step = "publish"
    /\ PublishManifest(n, Saver(n).new.number, {<<manifest.section, Saver(n).new>>})
    /\ manifest' = [section |-> Saver(n).new, named |-> Saver(n).named]
    /\ history' = (Saver(n).new.number :> Saver(n).new.content) @@ history
    /\ UNCHANGED <<chunks, doomed, recorded, taken>>

\* The node tries any manifest, including one that is yet to be published. NoteManifest decides.
Note(n) ==
    /\ \E number \in 1..Manifests :
           /\ NoteManifest(n, number)
           /\ recorded' = IF number \in DOMAIN history THEN history[number] ELSE table
    /\ recorded' > recorded
    /\ UNCHANGED <<ofOrigin, taken>>

Collect(c) ==
    /\ CollectChunks(manifest.section, manifest.named, {c})
    /\ doomed' = doomed \cup {c}
    /\ UNCHANGED <<history, manifest, chunks, recorded, taken>>

Delete(c) == chunks' = chunks \ {c} /\ doomed' = doomed \ {c} /\ UNCHANGED <<vars, history, manifest, recorded, taken>>

MCNext ==
    \/ /\ Commit \/ (\E f \in files : Expire(f) \/ Ship(f)) \/ (\E f \in shipped \ files : Remove(f))
       /\ UNCHANGED <<ofOrigin, recorded, taken>>
    \/ /\ \/ \E n \in Node : (KnownTo(n) < Number /\ Read(n)) \/ Take(n) \/ Upload(n) \/ Publish(n) \/ Note(n)
          \/ \E c \in chunks \ doomed : Collect(c)
          \/ \E c \in doomed : Delete(c)
       /\ UNCHANGED ofFiles

MCSpec == MCInit /\ [][MCNext]_<<vars, ofFiles, ofOrigin, recorded, taken>>

\* Deletions of files and of chunks are independent, so a small model need not interleave them.
OneKindOfDeletion == removals = {} \/ \A r \in reports : r.garbage = {}

\* No action depends on the reports, so a model that does not check NodesAgree can ignore them.
WithoutReports == <<saver, known, removals, ofFiles, ofOrigin, recorded, taken>>

NoChunkIsMissing == manifest.named \subseteq chunks
NoFileIsMissing == manifest.section.content \in shipped
RecordedIsSaved == recorded <= manifest.section.content

THEOREM TheOriginAloneIsEnough == MCSpec => [](NoChunkIsMissing /\ NoFileIsMissing /\ RecordedIsSaved)
THEOREM ASectionHasOneHistory == MCSpec => []NodesAgree
=============================================================================
