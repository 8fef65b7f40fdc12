------------------------------- MODULE Access -------------------------------
(***************************************************************************)
(* Revocation.  Once the revocation of a key has been answered, no node    *)
(* admits a request that begins later and is signed with that key, or with *)
(* a session that derives from it.                                         *)
(*                                                                         *)
(* An account is one register.  Three things could break the promise:      *)
(* nodes cache what they have decoded from it; a node may be cut off; and  *)
(* the holder of a key may be changing the account at the same time, to    *)
(* keep the key alive.                                                     *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Replicas.  The register is linearizable and durable (Register), so   *)
(*    it is a variable, and a conditional write is one step.               *)
(*                                                                         *)
(*  - How leases are granted and recalled (Leases).  Here, no change is    *)
(*    chosen while any node holds one.  A read without a lease is a lease  *)
(*    that is given up at once.                                            *)
(*                                                                         *)
(*  - Policies.  A right in a policy is revoked, cached and used to grant  *)
(*    itself again just as a key is.                                       *)
(*                                                                         *)
(*  - Concurrent requests, which do not affect each other.                 *)
(*                                                                         *)
(* The code is impl/access/iam/directory.py and store.py, and IamApi.run   *)
(* in impl/api/iam/api.py.                                                 *)
(***************************************************************************)
EXTENDS Integers

CONSTANTS
    Node,
    Key,
    Bound      \* the duration of a read lease, in ticks

ASSUME LeasesLast == Bound \in Nat \ {0}

VARIABLES
    account,   \* the register: its generation, and the keys that are active
    lease,     \* [Node -> the head that it may read from memory, or None]
    silent,    \* [Node -> ticks since it last heard from a quorum, up to Bound]
    cache,     \* [Node -> the head that its cached credentials were made from]
    calls,     \* [Call -> how far it has come]
    request,   \* a client's request
    revoked    \* history: the keys whose revocation has been answered

vars == <<account, lease, silent, cache, calls, request, revoked>>

Heads == [generation : Nat, active : SUBSET Key]
None == [generation |-> 0, active |-> {}]

(* For each key, an operator's call that deactivates it, and a call that  *)
(* activates it and is signed with that key itself.                       *)
Call == [key : Key, activates : BOOLEAN]

Init ==
    /\ account = [generation |-> 1, active |-> Key]
    /\ lease = [n \in Node |-> None]
    /\ silent = [n \in Node |-> Bound]
    /\ cache = [n \in Node |-> None]
    /\ calls = [c \in Call |-> [step |-> "authenticated", found |-> None]]
    /\ request = [step |-> "idle"]
    /\ revoked = {}

-----------------------------------------------------------------------------
(* Nodes.  One that is cut off takes neither Contact nor Release.         *)

Contact(n) ==
    /\ lease' = [lease EXCEPT ![n] = account]
    /\ silent' = [silent EXCEPT ![n] = 0]
    /\ UNCHANGED <<account, cache, calls, request, revoked>>

Release(n) ==
    /\ lease' = [lease EXCEPT ![n] = None]
    /\ UNCHANGED <<account, silent, cache, calls, request, revoked>>

Tick ==
    /\ silent' = [n \in Node |-> IF silent[n] < Bound THEN silent[n] + 1 ELSE Bound]
    /\ lease' = [n \in Node |-> IF silent'[n] < Bound THEN lease[n] ELSE None]
    /\ UNCHANGED <<account, cache, calls, request, revoked>>

-----------------------------------------------------------------------------
(* Calls to IAM.  One whose node is killed, or whose write finds the      *)
(* disks full, takes no further step.                                     *)

(* The caller is authorised by the very head that it will replace.  That  *)
(* its key was active when the call arrived is not enough.                *)
Authorize(c) ==
    /\ calls[c].step \in {"authenticated", "authorized"}   \* again, after a conflict
    /\ c.activates => c.key \in account.active
    /\ calls' = [calls EXCEPT ![c] = [step |-> "authorized", found |-> account]]
    /\ UNCHANGED <<account, lease, silent, cache, request, revoked>>

Commit(c) ==
    LET found == calls[c].found
        active == IF c.activates THEN found.active \cup {c.key} ELSE found.active \ {c.key}
    IN  /\ calls[c].step = "authorized"
        /\ found.generation = account.generation
        /\ \A n \in Node : lease[n] = None
        /\ account' = [generation |-> account.generation + 1, active |-> active]
        /\ calls' = [calls EXCEPT ![c] = [step |-> "committed", found |-> None]]
        /\ UNCHANGED <<lease, silent, cache, request, revoked>>

Respond(c) ==
    /\ ~c.activates
    /\ calls[c].step = "committed"
    /\ revoked' = revoked \cup {c.key}
    /\ UNCHANGED <<account, lease, silent, cache, calls, request>>

-----------------------------------------------------------------------------
(* Requests.  A session's token names its key, and grants nothing itself. *)

Begin(k, isSession) ==
    /\ request.step # "begun"
    /\ request' = [step |-> "begun", key |-> k, isSession |-> isSession, late |-> k \in revoked]
    /\ UNCHANGED <<account, lease, silent, cache, calls, revoked>>

(* Every request reads the register.  The cache only saves the decoding.  *)
Lookup(n) ==
    LET known == IF cache[n].generation < lease[n].generation THEN lease[n] ELSE cache[n]
    IN  /\ request.step = "begun"
        /\ lease[n] # None     \* a node that cannot read admits nothing
        /\ cache' = [cache EXCEPT ![n] = known]
        /\ request' = IF request.key \in known.active
                      THEN [step |-> "admitted", late |-> request.late, silent |-> silent[n]]
                      ELSE [step |-> "idle"]
        /\ UNCHANGED <<account, lease, silent, calls, revoked>>

Next ==
    \/ Tick
    \/ \E n \in Node : Contact(n) \/ Release(n) \/ Lookup(n)
    \/ \E c \in Call : Authorize(c) \/ Commit(c) \/ Respond(c)
    \/ \E k \in Key, isSession \in BOOLEAN : Begin(k, isSession)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
    /\ account \in Heads
    /\ lease \in [Node -> Heads]
    /\ silent \in [Node -> 0..Bound]
    /\ cache \in [Node -> Heads]
    /\ revoked \subseteq Key

(* No concurrent change undoes a revocation that was answered.            *)
RevocationsLast == revoked \cap account.active = {}

NothingRevokedIsAdmitted == request.step = "admitted" => ~request.late

(* A node admits nothing at all from Bound ticks after its last contact.  *)
(* So that is also the longest that it can hold up a revocation.          *)
CutOffNodesStop == request.step = "admitted" => request.silent < Bound

THEOREM EachVariableHasItsType == Spec => []TypeOK
THEOREM AnAcknowledgedRevocationIsNeverUndone == Spec => []RevocationsLast
THEOREM NoNodeAdmitsARevokedKeyOrItsSessions == Spec => []NothingRevokedIsAdmitted
THEOREM ANodeThatIsCutOffStopsAdmittingWithinALease == Spec => []CutOffNodesStop
=============================================================================
