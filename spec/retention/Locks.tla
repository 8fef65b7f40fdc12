-------------------------------- MODULE Locks --------------------------------
(***************************************************************************)
(* The lock of a version, and what it forbids.  There is no state here:    *)
(* Retention uses these guards, and manifest.toml compares them            *)
(* with what real nodes decided.  The code is impl/protocol/retention.py.  *)
(***************************************************************************)
EXTENDS Integers

NoLock == [mode |-> "none", until |-> 0, hold |-> FALSE]

(* Does the retention bind a request?  `time` is what the request knows to *)
(* have passed, and `bypass` is its right to override governance.          *)
Binds(lock, time, bypass) ==
    /\ lock.mode # "none"
    /\ time < lock.until
    /\ ~(bypass /\ lock.mode = "GOVERNANCE")

MayRemove(lock, time, bypass) == ~lock.hold /\ ~Binds(lock, time, bypass)

(* A retention that binds can only be extended.  A legal hold is set and *)
(* lifted freely, by those whom access control allows to.                *)
MayRelock(old, new, time, bypass) ==
    Binds(old, time, bypass) => new.mode = old.mode /\ new.until >= old.until
=============================================================================
