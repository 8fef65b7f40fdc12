------------------------------- MODULE Volume -------------------------------
(***************************************************************************)
(* A disk that is a journal of records, each an atomic batch of writes.    *)
(*                                                                         *)
(* A gateway claims the volume's next epoch, loads the journal, and fences *)
(* its predecessor by appending a record.  It then takes writes into its   *)
(* memory, and sends all that wait as the next record.  The journal is a   *)
(* ring, so old records vanish.  Each record therefore names a map: the    *)
(* image of the disk after an earlier record, its base.                    *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Replicas.  The epoch and each slot of the ring are linearizable,     *)
(*    durable registers (Register.tla), so a record lands in one step.     *)
(*  - Crashes.  A gateway is known by its epoch, and no action is fair:    *)
(*    one that has crashed just takes no more steps.  The record that it   *)
(*    has sent may still land at any time.                                 *)
(*  - Discards.  They are writes of zeros.  A write with FUA is a write,   *)
(*    and then a flush of its sectors.                                     *)
(*  - The objects that hold maps and contents, and their deletion: see     *)
(*    Sharing.tla.                                                         *)
(*                                                                         *)
(* VolumeMC.tla states the promises.  The code is impl/components/volumes, *)
(* and manifest.toml replays its events with these actions.                *)
(***************************************************************************)
EXTENDS Integers, Sequences, TLC

CONSTANTS Sector, Value, Epoch, RingSize, Request   \* sets of natural numbers

VARIABLES
    slots,      \* the size of the ring
    journal,    \* every record that has landed; only the last `slots' can be read
    epoch,      \* the latest epoch that was claimed
    maps,       \* the images whose maps and extents are stored
    gateway,    \* [claimed epoch -> what its gateway has in memory]
    request     \* [id -> a read, flush or snapshot in progress]

vars == <<slots, journal, epoch, maps, gateway, request>>

Max(S) == CHOOSE x \in S : \A y \in S : y <= x

(* An image maps sectors to natural numbers.  Changes may also have Keep.  *)
Keep == -1
Changes == [Sector -> {Keep} \cup Value]
NoChanges == [s \in Sector |-> Keep]
Touched(changes) == {s \in Sector : changes[s] # Keep}
Over(below, changes) == [s \in Sector |-> IF changes[s] = Keep THEN below[s] ELSE changes[s]]

NoRecord == [epoch |-> -1, base |-> 0, map |-> NoChanges, changes |-> NoChanges]

(* An image, with the changes of the records whose numbers are in N.       *)
Replayed(image, N) ==
    [s \in Sector |-> LET writes == {k \in N : journal[k].changes[s] # Keep}
                      IN  IF writes = {} THEN image[s] ELSE journal[Max(writes)].changes[s]]

(* The disk as it is recovered while n is the last record.                 *)
ImageAt(n) == Replayed(journal[n].map, {k \in (journal[n].base + 1)..n : k > n - slots})

Init == slots = 0 /\ journal = <<>> /\ epoch = 0 /\ maps = {} /\ gateway = <<>> /\ request = <<>>

(* A new volume starts with zeros; a clone or a rollback, with a snapshot. *)
Create(origin, size) ==
    /\ journal = <<>>
    /\ journal' = <<[epoch |-> 0, base |-> 0, map |-> origin, changes |-> NoChanges]>>
    /\ maps' = {origin}
    /\ slots' = size
    /\ UNCHANGED <<epoch, gateway, request>>

-----------------------------------------------------------------------------
(* A gateway may learn that its claim succeeded after a later one has.     *)
Claim(g) ==
    /\ journal # <<>>
    /\ g \notin DOMAIN gateway
    /\ epoch' = Max({epoch, g})
    /\ gateway' = gateway @@ (g :> [open |-> FALSE, seq |-> 0, base |-> 0, map |-> NoChanges,
                                    dirty |-> NoChanges, sending |-> NoRecord])
    /\ UNCHANGED <<slots, journal, maps, request>>

(* What is loaded may be out of date at once.  The gateway finds that out  *)
(* when its first record cannot land, and loads again.                     *)
Load(g, n) ==
    /\ ~gateway[g].open
    /\ n \in (gateway[g].seq + 1)..Len(journal)
    /\ journal[n].epoch < g
    /\ gateway' = [gateway EXCEPT ![g].seq = n, ![g].base = journal[n].base,
                                  ![g].map = journal[n].map, ![g].sending = NoRecord]
    /\ UNCHANGED <<slots, journal, epoch, maps, request>>

Write(g, changes) ==
    /\ gateway[g].open
    /\ gateway' = [gateway EXCEPT ![g].dirty = Over(@, changes)]
    /\ UNCHANGED <<slots, journal, epoch, maps, request>>

(* A checkpoint.  It counts once a record that names it has landed.        *)
StoreMap(g, n) ==
    /\ n \in (gateway[g].base + 1)..gateway[g].seq
    /\ maps' = maps \cup {ImageAt(n)}
    /\ gateway' = [gateway EXCEPT ![g].base = n, ![g].map = ImageAt(n)]
    /\ UNCHANGED <<slots, journal, epoch, request>>

(* The record will replace the one a lap before it, which its map must     *)
(* therefore include.                                                      *)
Send(g) ==
    /\ gateway[g].seq > 0
    /\ gateway[g].sending = NoRecord
    /\ gateway[g].seq + 1 - slots <= gateway[g].base
    /\ gateway' = [gateway EXCEPT ![g].dirty = NoChanges, ![g].sending =
           [epoch |-> g, base |-> gateway[g].base, map |-> gateway[g].map, changes |-> gateway[g].dirty]]
    /\ UNCHANGED <<slots, journal, epoch, maps, request>>

(* The compare-and-set of a slot: no other record has taken this number.   *)
Land(g) ==
    /\ gateway[g].sending # NoRecord
    /\ Len(journal) = gateway[g].seq
    /\ journal' = Append(journal, gateway[g].sending)
    /\ UNCHANGED <<slots, epoch, maps, gateway, request>>

Acknowledge(g) ==
    /\ Len(journal) > gateway[g].seq
    /\ journal[gateway[g].seq + 1] = gateway[g].sending
    /\ gateway' = [gateway EXCEPT ![g].open = TRUE, ![g].seq = @ + 1, ![g].sending = NoRecord]
    /\ UNCHANGED <<slots, journal, epoch, maps, request>>

-----------------------------------------------------------------------------
(* The record that will hold the gateway's last write to the sectors S.    *)
Needed(g, S) ==
    LET own == gateway[g]
        sent == IF own.sending = NoRecord THEN own.seq ELSE own.seq + 1
    IN  IF Touched(own.dirty) \cap S # {} THEN sent + 1
        ELSE IF Touched(own.sending.changes) \cap S # {} THEN sent
        ELSE own.seq

(* A read and a flush begin alike: both check the epoch, and both wait     *)
(* until the writes to their sectors are in the journal.                   *)
Begin(r, g, S) ==
    /\ r \notin DOMAIN request
    /\ gateway[g].open
    /\ request' = request @@ (r :> [at |-> g, sectors |-> S, admitted |-> g = epoch, needs |-> Needed(g, S)])
    /\ UNCHANGED <<slots, journal, epoch, maps, gateway>>

(* A snapshot, or a read beside the writer, goes to the journal itself.    *)
BeginRead(r) ==
    /\ r \notin DOMAIN request
    /\ journal # <<>>
    /\ request' = request @@ (r :> [at |-> 0, sectors |-> Sector, admitted |-> TRUE, needs |-> Len(journal)])
    /\ UNCHANGED <<slots, journal, epoch, maps, gateway>>

Known(r) == IF request[r].at = 0 THEN Len(journal) ELSE gateway[request[r].at].seq

(* All values are from one image, and of the sectors whose writes the      *)
(* request has waited for.  A flush has no values.                         *)
MayRespond(r, n, values) ==
    /\ request[r].admitted
    /\ request[r].needs <= n
    /\ n <= Known(r)
    /\ Touched(values) \subseteq request[r].sectors
    /\ Over(ImageAt(n), values) = ImageAt(n)

Finish(r) ==
    /\ request' = [other \in DOMAIN request \ {r} |-> request[other]]
    /\ UNCHANGED <<slots, journal, epoch, maps, gateway>>

(* A request that fails is never answered.                                 *)
Respond(r, n, values) ==
    /\ r \in DOMAIN request
    /\ MayRespond(r, n, values)
    /\ Finish(r)

(* A write with FUA is answered.  Its gateway has checked the epoch before *)
(* the Write, so the request that follows need not be admitted.  The write *)
(* must be in the journal even then.                                       *)
RespondDurable(r, n) ==
    /\ r \in DOMAIN request
    /\ n \in request[r].needs..Known(r)
    /\ Finish(r)

-----------------------------------------------------------------------------
Next ==
    \/ \E origin \in [Sector -> Value], size \in RingSize : Create(origin, size)
    \/ \E g \in Epoch : Claim(g)
    \/ \E g \in DOMAIN gateway :
           \/ Send(g) \/ Land(g) \/ Acknowledge(g)
           \/ \E n \in DOMAIN journal : Load(g, n) \/ StoreMap(g, n)
           \/ \E changes \in Changes : Write(g, changes)
           \/ \E r \in Request, S \in SUBSET Sector : Begin(r, g, S)
    \/ \E r \in Request : BeginRead(r)
    \/ \E r \in DOMAIN request, n \in DOMAIN journal, values \in Changes : Respond(r, n, values)
    \/ \E r \in DOMAIN request, n \in DOMAIN journal : RespondDurable(r, n)

Spec == Init /\ [][Next]_vars

(* The promises that need no history.  The journal only grows, so it is    *)
(* enough to look at its last record.                                      *)
Last == Len(journal)

OneWriter == Last > 1 => journal[Last - 1].epoch <= journal[Last].epoch

MapIsStored == Last > 0 => journal[Last].map \in maps

(* A record changes the disk by its own writes alone, although it replaces *)
(* an older record in the ring.                                            *)
RecoversAll == [][Last > 0 /\ Last' > Last => ImageAt(Last)' = Over(ImageAt(Last), journal'[Last'].changes)]_vars
=============================================================================
