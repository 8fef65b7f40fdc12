----------------------------- MODULE LogTiering -----------------------------
(***************************************************************************)
(* An ordered log decides; nodes apply it to a hot tier; one of them ships *)
(* it to an origin, after which the log is trimmed and the nodes purge.    *)
(*                                                                         *)
(*      trimmed, purged  <=  HWM  <=  LWM  <=  Len(log)                    *)
(*                                                                         *)
(* An entry is the new value of one key, and is known by its sequence      *)
(* number; so is the version that it makes.  The origin holds immutable    *)
(* runs, each with the entries of a range, and one manifest, which is      *)
(* replaced by conditional writes and names the runs that count.           *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Leases.  Elect hands out a term at any time, and a shipper acts for  *)
(*    ever: one that has crashed just takes no more steps.                 *)
(*  - Lost answers.  A request stays in `sent', and may land at any time   *)
(*    or never.  Its sender may learn of that (Hold), or fence again.      *)
(*  - Pages and their WAL.  By Recovery.tla, a crash leaves some state     *)
(*    since the last checkpoint.                                           *)
(*  - The bytes of values.  An entry shows only whether it is a tombstone, *)
(*    and which parts of bodies it names.  Parts are entries, too.         *)
(*                                                                         *)
(* The promises are at the end, and in LogTieringMC.tla.  The code is      *)
(* impl/components/logtier, and manifest.toml replays its events with      *)
(* these actions.                                                          *)
(***************************************************************************)
EXTENDS FiniteSets, Integers, Sequences, TLC

CONSTANTS
    Node, Request, Term,
    Key, Part,  \* sets of strings: all keys, and those that an entry may name
    Write,      \* the ids that writers give their entries
    Number      \* the numbers of entries, and those of a term's runs

VARIABLES
    log,        \* every entry that was appended; only those above `trimmed' can be fetched
    trimmed,
    lwm,        \* the low-water mark: entries up to it may be shipped
    settings,   \* the set of the settings with which nodes have started
    decided,    \* [<<write, key>> -> the last read for that write, until its entry is appended]
    stored,     \* the runs in the origin
    manifests,  \* every manifest that has landed; the origin has the last
    sent,       \* conditional writes of the manifest
    shipper,    \* [term -> what its holder has in memory]
    node,       \* [Node -> its hot tier, and the version of the manifest that it knows]
    acked,      \* the acknowledgements of entries that are not in `log' yet
    request     \* [id of a read in progress -> the sequence numbers that it accepts]

logVars == <<log, trimmed, lwm, settings, decided>>
originVars == <<stored, manifests, sent, shipper>>
clientVars == <<acked, request>>
vars == <<logVars, originVars, node, clientVars>>

Max(S) == IF S = {} THEN 0 ELSE CHOOSE x \in S : \A y \in S : y <= x
Range(s) == {s[i] : i \in DOMAIN s}

Entry == [key : Key, write : Write, isTombstone : BOOLEAN, parts : SUBSET Part]

NoManifest == [version |-> 0, term |-> 0, floor |-> 0, runs |-> <<>>]
ManifestAt(v) == IF v = 0 THEN NoManifest ELSE manifests[v]
Current == ManifestAt(Len(manifests))
Hwm(m) == IF m.runs = <<>> THEN 0 ELSE m.runs[Len(m.runs)].last
Name(r) == <<r.term, r.number>>
Known(n) == ManifestAt(node[n].known)

(* Of the entries in S, the last one of key k up to `at'; 0 if none.       *)
NewestIn(S, k, at) == Max({s \in S : s <= at /\ log[s].key = k})
Newest(k, at) == NewestIn(DOMAIN log, k, at)

(* What the runs of a manifest hold.  Up to the floor, only the newest.    *)
Archived(m) == {s \in UNION {r.first..r.last : r \in Range(m.runs) \cap stored} : s >= Newest(log[s].key, m.floor)}

(* How a node reads: from its hot tier, or else through a manifest.        *)
Found(n, m, k, at) ==
    IF NewestIn(node[n].hot, k, at) > 0 \/ node[n].purged = 0
    THEN NewestIn(node[n].hot, k, at)
    ELSE NewestIn(Archived(m), k, at)

Empty == [applied |-> 0, durable |-> 0, purged |-> 0, hot |-> {}, known |-> 0]
NotHeld == -1

Init ==
    /\ log = <<>> /\ trimmed = 0 /\ lwm = 0 /\ settings = {} /\ decided = <<>>
    /\ stored = {} /\ manifests = <<>> /\ sent = {} /\ shipper = <<>>
    /\ node = [n \in Node |-> Empty]
    /\ acked = {} /\ request = <<>>

-----------------------------------------------------------------------------
(* The log.                                                                *)

(* The parts of bodies have keys of their own, which name their content.   *)
IsPart(k) == Len(k) > 3 /\ SubSeq(k, 1, 3) = "/x/"

(* A writer decided on what it had read up to readAt.  The log may have    *)
(* forgotten the entries that it has trimmed, and refuses what it cannot   *)
(* check.  Only a part may be written blindly, as it never changes.        *)
Blind == -1

MayAppend(k, readAt, knownAbove) ==
    \/ readAt = Blind /\ IsPart(k)
    \/ /\ readAt \in knownAbove..Len(log)
       /\ \A s \in (Max({readAt, knownAbove}) + 1)..Len(log) : log[s].key # k

AppendEntry(entry, readAt, knownAbove) ==
    LET due == {ack \in acked : ack.seq = Len(log) + 1}
        id == <<entry.write, entry.key>> IN
    /\ readAt # Blind => id \in DOMAIN decided /\ decided[id].at = readAt   \* see ReadForWrite
    /\ MayAppend(entry.key, readAt, knownAbove)
    /\ \A ack \in due : ack.write = entry.write   \* see Acknowledge
    /\ log' = Append(log, entry)
    /\ acked' = acked \ due
    /\ decided' = [other \in DOMAIN decided \ {id} |-> decided[other]]
    /\ UNCHANGED <<trimmed, lwm, settings, originVars, node, request>>

(* A node starts.  All nodes agree on which of them are followers, and on  *)
(* whether only the operator raises the LWM.                               *)
Configure(followers, isManual) ==
    /\ settings' = {[followers |-> followers, isManual |-> isManual]}
    /\ settings \subseteq settings'
    /\ UNCHANGED <<log, trimmed, lwm, decided, originVars, node, clientVars>>

(* The log is asked to raise the LWM.  What it replies does not count.     *)
Release(s, byOperator) ==
    /\ s <= Len(log)
    /\ ~byOperator => \E agreed \in settings : ~agreed.isManual
    /\ lwm' = Max({lwm, s})
    /\ UNCHANGED <<log, trimmed, settings, decided, originVars, node, clientVars>>

Trim(n, s) ==
    /\ s <= Hwm(Known(n))   \* whatever the nodes have applied
    /\ trimmed' = Max({trimmed, s})
    /\ UNCHANGED <<log, lwm, settings, decided, originVars, node, clientVars>>

(* The log hands out no term twice, even after a restart.                  *)
Elect(n, t) ==
    /\ t \notin DOMAIN shipper
    /\ shipper' = (t :> [node |-> n, held |-> NotHeld, numbered |-> 0, pending |-> {}, uploaded |-> {}]) @@ shipper
    /\ UNCHANGED <<logVars, stored, manifests, sent, node, clientVars>>

-----------------------------------------------------------------------------
(* The shipper of term t.                                                  *)

Held(t) == ManifestAt(shipper[t].held)

Send(t, m) ==
    /\ sent' = sent \cup {[m EXCEPT !.version = @ + 1, !.term = t]}
    /\ shipper' = [shipper EXCEPT ![t].held = NotHeld]
    /\ UNCHANGED <<logVars, stored, manifests, node, clientVars>>

(* It has read version v, which may be out of date by now, and writes that *)
(* again with its own term.  It does so after every failed write, too.     *)
Fence(t, v) ==
    /\ v <= Len(manifests)
    /\ ManifestAt(v).term <= t
    /\ Send(t, ManifestAt(v))

(* The origin takes a write only on the version that its sender had read.  *)
Manifest(m) ==
    /\ m \in sent
    /\ m.version = Len(manifests) + 1
    /\ manifests' = Append(manifests, m)
    /\ sent' = {other \in sent : other.version > Len(manifests')}
    /\ UNCHANGED <<logVars, stored, shipper, node, clientVars>>

Hold(t, v) ==
    /\ v \in DOMAIN manifests /\ manifests[v].term = t
    /\ \A m \in sent \cup Range(manifests) : m.term = t => m.version <= v   \* it is the answer to the last request
    /\ shipper' = [shipper EXCEPT ![t].held = v]
    /\ UNCHANGED <<logVars, stored, manifests, sent, node, clientVars>>

(* A run gets a name that was never used.  It is cut from the hot tier, or *)
(* merged from runs that are shipped.                                      *)
Seal(r) ==
    /\ r.number = shipper[r.term].numbered + 1
    /\ r.first <= r.last
    /\ r.last <= lwm
    /\ shipper' = [shipper EXCEPT ![r.term].numbered = r.number, ![r.term].pending = @ \cup {r}]
    /\ UNCHANGED <<logVars, stored, manifests, sent, node, clientVars>>

Upload(r) ==
    /\ r \in shipper[r.term].pending
    /\ stored' = {other \in stored : Name(other) # Name(r)} \cup {r}
    /\ shipper' = [shipper EXCEPT ![r.term].uploaded = @ \cup {r}]
    /\ UNCHANGED <<logVars, manifests, sent, node, clientVars>>

(* The shipper is done with a run, whether or not it was committed.        *)
Drop(r) ==
    /\ shipper' = [shipper EXCEPT ![r.term].pending = @ \ {r}, ![r.term].uploaded = @ \ {r}]
    /\ UNCHANGED <<logVars, stored, manifests, sent, node, clientVars>>

RECURSIVE InOrder(_)
InOrder(runs) ==
    IF runs = {} THEN <<>>
    ELSE LET r == CHOOSE r \in runs : \A other \in runs : r.first <= other.first IN <<r>> \o InOrder(runs \ {r})

(* Uploads end in any order, but the HWM moves over a contiguous prefix.   *)
Ship(t, runs) ==
    LET new == InOrder(runs) IN
    /\ shipper[t].held # NotHeld
    /\ runs \subseteq shipper[t].uploaded
    /\ \A i \in DOMAIN new : new[i].first = 1 + IF i = 1 THEN Hwm(Held(t)) ELSE new[i - 1].last
    /\ Send(t, [Held(t) EXCEPT !.runs = @ \o new])

(* Run r replaces the runs i to j.  If it expires history, it is the base. *)
Compact(t, r, i, j, floor) ==
    /\ shipper[t].held # NotHeld
    /\ r \in shipper[t].uploaded
    /\ {i, j} \subseteq DOMAIN Held(t).runs
    /\ r.first = Held(t).runs[i].first /\ r.last = Held(t).runs[j].last
    /\ floor = Held(t).floor \/ (i = 1 /\ floor = r.last)
    /\ Send(t, [Held(t) EXCEPT !.floor = floor, !.runs = SubSeq(@, 1, i - 1) \o <<r>> \o SubSeq(@, j + 1, Len(@))])

(* No manifest from the held one on names this run.  That stays true, so  *)
(* the deletion may be delayed at will.  A newer term's runs are not ours *)
(* to check, and nor is anything while a write of ours may still land.    *)
IsGarbage(t, term, number) ==
    /\ shipper[t].held # NotHeld
    /\ term <= t
    /\ \A r \in Range(Held(t).runs) \cup shipper[t].pending : Name(r) # <<term, number>>

Collect(t, term, number) ==
    /\ IsGarbage(t, term, number)
    /\ stored' = {r \in stored : Name(r) # <<term, number>>}
    /\ UNCHANGED <<logVars, manifests, sent, shipper, node, clientVars>>

-----------------------------------------------------------------------------
(* A node.                                                                 *)

Becomes(n, state) == node' = [node EXCEPT ![n] = state] /\ UNCHANGED <<logVars, originVars, clientVars>>

(* The answer of a fetch may be late, so the entry may be trimmed by now.  *)
Apply(n, s) ==
    /\ s = node[n].applied + 1 /\ s <= Len(log)
    /\ Becomes(n, [node[n] EXCEPT !.applied = s, !.hot = @ \cup {s}])

(* It learns of a manifest, and so of the HWM.                             *)
Advance(n, v) ==
    /\ v \in DOMAIN manifests
    /\ Becomes(n, [node[n] EXCEPT !.known = v])

(* What is left of each key is a suffix of its history.                    *)
Purge(n, s) ==
    /\ s <= Max({node[n].purged, Hwm(Known(n))})
    /\ s \in node[n].purged..node[n].applied
    /\ Becomes(n, [node[n] EXCEPT !.purged = s, !.hot = {kept \in @ : kept > s}])

(* The rehydration of one key, with its newest purged version.             *)
Keep(n, s) ==
    /\ s \in 1..node[n].purged
    /\ s = Newest(log[s].key, node[n].purged)
    /\ Becomes(n, [node[n] EXCEPT !.hot = @ \cup {s}])

Checkpoint(n) == Becomes(n, [node[n] EXCEPT !.durable = node[n].applied])

(* It recovers a state that it had.  That it may also forget the manifest  *)
(* is covered by Advance, which can go back.                               *)
Crash(n, applied, purged) ==
    /\ applied \in node[n].durable..node[n].applied
    /\ purged <= applied /\ purged <= Hwm(Current)
    /\ Becomes(n, [node[n] EXCEPT !.applied = applied, !.purged = purged, !.hot = (purged + 1)..applied])

LoseDisk(n) == Becomes(n, [Empty EXCEPT !.known = node[n].known])

(* The rehydration of a node: it goes on at the HWM, with an empty disk.   *)
Rehydrate(n, s) ==
    /\ s <= Hwm(Known(n))   \* no disk is needed to know it
    /\ Becomes(n, [node[n] EXCEPT !.applied = s, !.durable = 0, !.purged = s, !.hot = {}])

-----------------------------------------------------------------------------
(* Clients.                                                                *)

(* Write w has the sequence number s.  A trace shows an entry only once a  *)
(* node applies it, so the comparison may have to wait for AppendEntry.    *)
Acknowledge(s, w) ==
    /\ IF s <= Len(log) THEN s > 0 /\ log[s].write = w /\ UNCHANGED acked
       ELSE acked' = acked \cup {[seq |-> s, write |-> w]}
    /\ UNCHANGED <<logVars, originVars, node, request>>

(* A client asks node n for the "present", for the "past" at sequence      *)
(* number s, or for a "recent" state that is not older than s.             *)
Begin(o, n, view, s) ==
    LET end == Max({Len(log)} \cup {ack.seq : ack \in acked}) IN
    /\ view = "recent" => \E agreed \in settings : n \in agreed.followers
    /\ request' = (o :> [view |-> view, least |-> IF view = "present" THEN Max({s, end}) ELSE s]) @@ request
    /\ UNCHANGED <<logVars, originVars, node, acked>>

End(o) ==
    /\ request' = [other \in DOMAIN request \ {o} |-> request[other]]
    /\ UNCHANGED <<logVars, originVars, node, acked>>

Accepts(o, s) ==
    /\ o \in DOMAIN request
    /\ s \in request[o].least..Len(log)
    /\ request[o].view = "past" => s = request[o].least

(* Request o is decided on the state at sequence number s.                 *)
Respond(o, s) == Accepts(o, s) /\ UNCHANGED vars

(* An expiry drops tombstones, and the parts that no remaining entry       *)
(* names.  An entry after `at' may name a later copy of the part.          *)
IsNamed(part, at) == \E s \in 1..at : part \in log[s].parts /\ s >= Newest(log[s].key, Current.floor)

MayBeDropped(s, at) ==
    /\ s <= Current.floor
    /\ IF IsPart(log[s].key) THEN ~IsNamed(log[s].key, at) ELSE log[s].isTombstone

(* Key k has the entry `found' at sequence number `at', or 0 for none.     *)
MayFind(k, at, found) ==
    /\ at <= Len(log)
    /\ found # Newest(k, at) => found = 0 /\ MayBeDropped(Newest(k, at), at)

Read(o, k, at, found) == Accepts(o, at) /\ MayFind(k, at, found) /\ UNCHANGED vars

(* A node reads for itself, for example a part, which never changes.       *)
Consult(k, at, found) == MayFind(k, at, found) /\ UNCHANGED vars

(* Write w is decided on this version of key k.  The log must check the    *)
(* write's entry for conflicts from exactly this sequence number.          *)
ReadForWrite(w, k, at, version) ==
    /\ MayFind(k, at, version)
    /\ decided' = (<<w, k>> :> [at |-> at, version |-> version]) @@ decided
    /\ UNCHANGED <<log, trimmed, lwm, settings, originVars, node, clientVars>>

-----------------------------------------------------------------------------
Terms == DOMAIN shipper
Pending == UNION {shipper[t].pending : t \in Terms}
Positions == 0..Len(log)

LogNext ==
    \/ \E entry \in Entry, readAt \in Blind..Len(log), knownAbove \in 0..trimmed :
           AppendEntry(entry, readAt, knownAbove)
    \/ \E followers \in SUBSET Node, isManual \in BOOLEAN : Configure(followers, isManual)
    \/ \E s \in Positions, byOperator \in BOOLEAN : Release(s, byOperator)
    \/ \E n \in Node, s \in Positions : Trim(n, s)
    \/ \E n \in Node, t \in Term : Elect(n, t)

ShipperNext ==
    \/ \E t \in Terms, v \in 0..Len(manifests) : Fence(t, v) \/ Hold(t, v)
    \/ \E m \in sent : Manifest(m)
    \/ \E r \in [first : DOMAIN log, last : DOMAIN log, term : Terms, number : Number] : Seal(r)
    \/ \E r \in Pending : Upload(r) \/ Drop(r)
    \/ \E t \in Terms, runs \in SUBSET Pending : Ship(t, runs)
    \/ \E t \in Terms, r \in Pending, i \in Number, j \in Number, floor \in Positions : Compact(t, r, i, j, floor)
    \/ \E t \in Terms, term \in Term, number \in Number : Collect(t, term, number)

NodeNext ==
    \E n \in Node :
        \/ \E s \in Positions : Apply(n, s) \/ Purge(n, s) \/ Keep(n, s) \/ Rehydrate(n, s)
        \/ \E v \in DOMAIN manifests : Advance(n, v)
        \/ \E applied \in Positions, purged \in Positions : Crash(n, applied, purged)
        \/ Checkpoint(n) \/ LoseDisk(n)

ClientNext ==
    \/ \E s \in Number, w \in Write : Acknowledge(s, w)
    \/ \E o \in Request, n \in Node, view \in {"present", "past", "recent"}, s \in {0} \cup Number :
           Begin(o, n, view, s)
    \/ \E o \in DOMAIN request : End(o)
    \/ \E o \in DOMAIN request, s \in Positions : Respond(o, s)
    \/ \E k \in Key, at \in Positions, found \in Positions : Consult(k, at, found)
    \/ \E w \in Write, k \in Key, at \in Positions, version \in Positions : ReadForWrite(w, k, at, version)
    \/ \E o \in DOMAIN request, k \in Key, at \in Positions, found \in Positions : Read(o, k, at, found)

Next == LogNext \/ ShipperNext \/ NodeNext \/ ClientNext

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* The promises that a replay checks in every state.                       *)

HwmBelowLwm == Hwm(Current) <= lwm

Chained == \A i \in DOMAIN Current.runs : Current.runs[i].first = 1 + IF i = 1 THEN 0 ELSE Current.runs[i - 1].last

NamedIsStored == Range(Current.runs) \subseteq stored

Previous == ManifestAt(Max({Len(manifests) - 1, 0}))

OneShipper == Previous.term <= Current.term

HwmOnlyRises == Hwm(Previous) <= Hwm(Current)

(* By Chained and NamedIsStored, the origin has each entry up to the HWM   *)
(* that has not expired.                                                   *)
PurgedIsAtOrigin == \A n \in Node : node[n].purged <= Hwm(Current)

Recoverable == trimmed <= Hwm(Current)
=============================================================================
