------------------------------ MODULE Staging ------------------------------
(***************************************************************************)
(* Multipart uploads of one path that begin before their heads are chosen: *)
(* a write-through that streams, and a copy that the origin makes.  The    *)
(* label of an upload is fixed when it begins, so it predicts a            *)
(* generation.  The origin completes an upload at most once, and may lose  *)
(* it at any time before.                                                  *)
(*                                                                         *)
(* A copy of an uncached source has its body in the upload alone.  Its     *)
(* head is pending until some node has seen the object and publishes it,   *)
(* or knows that there will be none and undoes the write.  No step belongs *)
(* to the writer, so any node may die at any time.                         *)
(*                                                                         *)
(* The register is atomic here, and each write has bytes of its own;       *)
(* Tiering has the late requests whose bytes come again.  The code is in   *)
(* impl/node/cache/staging, and Shipper.finish_copy.                       *)
(***************************************************************************)
EXTENDS Integers

CONSTANTS Node, Write

ASSUME WritesAreNumbered == Write \subseteq Nat \ {0}

VARIABLES
    head,          \* [generation, write, body]: the body is on "disks", "pending", at the "origin",
                   \* or there is "none"
    predicted,     \* [Write -> generation]: in the label of its upload; 0 before that begins
    open,          \* the writes whose uploads the origin can still complete
    recorded,      \* the writes whose uploads have a record in the cluster
    completions,   \* [write, expected]: requests, which may arrive at any later time
    object,        \* the label of the origin's object, or Nothing
    finishing,     \* [Node -> what it has learned of a pending copy]
    chosen,        \* the labels of all writes that were made
    undone,        \* the writes that were taken back
    acknowledged   \* whether any write was

uploads == <<predicted, open, recorded, completions>>
history == <<chosen, undone, acknowledged>>
vars == <<head, uploads, object, finishing, history>>

Label(generation, write) == [generation |-> generation, write |-> write]
Nothing == Label(0, 0)
Current == Label(head.generation, head.write)
Idle == [step |-> "idle", copy |-> Nothing, hasRecord |-> FALSE, found |-> Nothing]

Init ==
    /\ head = [generation |-> 0, write |-> 0, body |-> "none"]
    /\ predicted = [w \in Write |-> 0]
    /\ open = {} /\ recorded = {} /\ completions = {}
    /\ object = Nothing
    /\ finishing = [n \in Node |-> Idle]
    /\ chosen = {} /\ undone = {} /\ acknowledged = FALSE

-----------------------------------------------------------------------------
(* An upload begins, and gets all its parts. *)
Begin(w) ==
    /\ predicted[w] = 0
    /\ predicted' = [predicted EXCEPT ![w] = head.generation + 1]
    /\ open' = open \cup {w}
    /\ recorded' = recorded \cup {w}
    /\ UNCHANGED <<head, completions, object, finishing, history>>

(* A node aborts it, or the origin lets it expire. *)
Abort(w) ==
    /\ open' = open \ {w}
    /\ UNCHANGED <<head, predicted, recorded, completions, object, finishing, history>>

DeleteRecord(w) ==
    /\ w \notin open
    /\ recorded' = recorded \ {w}
    /\ UNCHANGED <<head, predicted, open, completions, object, finishing, history>>

Choose(w, body) ==
    /\ predicted[w] > 0
    /\ \A label \in chosen : label.write # w
    /\ head' = [generation |-> head.generation + 1, write |-> w, body |-> body]
    /\ chosen' = chosen \cup {Label(head.generation + 1, w)}
    /\ UNCHANGED <<uploads, object, finishing, undone, acknowledged>>

(* A write waits for a pending copy, whose completion could otherwise arrive after it. *)
WriteBody(w) ==
    /\ head.body # "pending"
    /\ Choose(w, "disks")

(* Only on a new key: undoing the copy could not bring back what it has replaced. *)
WriteCopy(w) ==
    /\ head.generation = 0
    /\ Choose(w, "pending")

Fits(w) == Label(predicted[w], w) = Current

(* The Ship of Tiering, for a head that has an upload. *)
Complete(w) ==
    /\ w \in recorded
    /\ Fits(w)
    /\ completions' = completions \cup {[write |-> w, expected |-> object]}
    /\ UNCHANGED <<head, predicted, open, recorded, object, finishing, history>>

Arrive(request) ==
    /\ request.write \in open
    /\ request.expected = object
    /\ object' = Label(predicted[request.write], request.write)
    /\ open' = open \ {request.write}
    /\ UNCHANGED <<head, predicted, recorded, completions, finishing, history>>

ShipFromDisks ==
    /\ head.body = "disks"
    /\ object' = Current
    /\ UNCHANGED <<head, uploads, finishing, history>>

-----------------------------------------------------------------------------
(* The record is read before the probe: if it is gone, the probe's result is final. *)
ReadRecord(n) ==
    /\ head.body = "pending"
    /\ finishing' = [finishing EXCEPT ![n] =
           [step |-> "read", copy |-> Current, hasRecord |-> head.write \in recorded, found |-> Nothing]]
    /\ UNCHANGED <<head, uploads, object, history>>

Probe(n) ==
    /\ finishing[n].step = "read"
    /\ finishing' = [finishing EXCEPT ![n].step = "probed", ![n].found = object]
    /\ UNCHANGED <<head, uploads, object, history>>

MayFinish(n) == finishing[n].step = "probed" /\ finishing[n].copy = Current

Publish(n) ==
    /\ MayFinish(n)
    /\ finishing[n].found = finishing[n].copy
    /\ head' = [head EXCEPT !.body = "origin"]
    /\ UNCHANGED <<uploads, object, finishing, history>>

Undo(n) ==
    /\ MayFinish(n)
    /\ finishing[n].found # finishing[n].copy
    /\ ~finishing[n].hasRecord
    /\ head' = [generation |-> head.generation + 1, write |-> 0, body |-> "none"]
    /\ undone' = undone \cup {head.write}
    /\ UNCHANGED <<uploads, object, finishing, chosen, acknowledged>>

(* To its writer, or by a read. *)
Acknowledge ==
    /\ head.body \in {"disks", "origin"}
    /\ acknowledged' = TRUE
    /\ UNCHANGED <<head, uploads, object, finishing, chosen, undone>>

Next ==
    \/ \E w \in Write : Begin(w) \/ Abort(w) \/ DeleteRecord(w) \/ WriteBody(w) \/ WriteCopy(w) \/ Complete(w)
    \/ \E request \in completions : Arrive(request)
    \/ \E n \in Node : ReadRecord(n) \/ Probe(n) \/ Publish(n) \/ Undo(n)
    \/ ShipFromDisks \/ Acknowledge

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* An object is of a chosen write, and states its generation, as Tiering assumes. *)
LabelIsTrue == object \in chosen \cup {Nothing}

(* Once a write is acknowledged, its body or a newer one can be read. *)
AcknowledgedHasBody == acknowledged => head.body = "disks" \/ object = Current

UndoneIsNoObject == object.write \notin undone

THEOREM OnlyChosenWritesBecomeObjects == Spec => [](LabelIsTrue /\ UndoneIsNoObject)

THEOREM ACopyWithoutABodyLosesNothing == Spec => []AcknowledgedHasBody
=============================================================================
