------------------------------- MODULE Outbox -------------------------------
(***************************************************************************)
(* How the changes of one object reach one target: a webhook, or a bucket  *)
(* of another cluster.  The code is impl/services/outbox.                  *)
(*                                                                         *)
(* The object and its outbox are two linearizable registers, which no step *)
(* changes together.  A writer announces its change in the outbox, makes   *)
(* it, and confirms it; it may stop for ever after any step.  The object's *)
(* head remembers its last Window writes, so others can confirm for it.    *)
(*                                                                         *)
(* An update of the outbox reads it, reads the head, and writes it if it   *)
(* is unchanged.  That is one step here, at the time the head was read.    *)
(*                                                                         *)
(* Any number of nodes deliver at once.  What was sent may arrive at any   *)
(* later time, any number of times, or never.  Left out: changes that are  *)
(* not announced because no target gets them.  Each confirms first, and    *)
(* the code keeps UnconfirmedMax below Window for those that overlap.      *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS Write, Window, UnconfirmedMax

ASSUME TheHeadRemembersEnough == UnconfirmedMax <= Window

VARIABLES
    writer,         \* write -> "new", "announced", "changed", or "over": it can do nothing more
    changes,        \* the writes that took effect; the position of each is its generation
    unconfirmed,    \* the writes in the outbox of which it is not known whether they did
    ready,          \* the generations in the outbox that are pending for the target
    sent,           \* the generations that were ever sent
    arrived,        \* the generations that the target has got
    replica         \* those that a destination bucket has applied, in order

vars == <<writer, changes, unconfirmed, ready, sent, arrived, replica>>

Generation == 1..Len(changes)

TypeOK ==
    /\ writer \in [Write -> {"new", "announced", "changed", "over"}]
    /\ changes \in Seq(Write) /\ unconfirmed \subseteq Write /\ replica \in Seq(Generation)
    /\ ready \cup sent \cup arrived \subseteq Generation

Init ==
    /\ writer = [w \in Write |-> "new"] /\ changes = <<>> /\ replica = <<>>
    /\ unconfirmed = {} /\ ready = {} /\ sent = {} /\ arrived = {}

(* The generations that the head shows of unconfirmed writes, and the writes that remain. *)
Confirmed == {g \in Generation : g > Len(changes) - Window /\ changes[g] \in unconfirmed}
Remaining == unconfirmed \ {changes[g] : g \in Confirmed}

-----------------------------------------------------------------------------
(* Only announced writes can happen before the next update, *)
(* so the bound keeps each of them in the head until then.  *)
Announce(w) ==
    /\ writer[w] = "new"
    /\ Cardinality(Remaining) < UnconfirmedMax
    /\ writer' = [writer EXCEPT ![w] = "announced"]
    /\ unconfirmed' = Remaining \cup {w} /\ ready' = ready \cup Confirmed
    /\ UNCHANGED <<changes, sent, arrived, replica>>

Change(w) ==
    /\ writer[w] = "announced"
    /\ writer' = [writer EXCEPT ![w] = "changed"]
    /\ changes' = Append(changes, w)
    /\ UNCHANGED <<unconfirmed, ready, sent, arrived, replica>>

(* The writer, before it answers; or any node that finds the outbox. *)
Finish ==
    /\ unconfirmed' = Remaining /\ ready' = ready \cup Confirmed
    /\ UNCHANGED <<writer, changes, sent, arrived, replica>>

(* The write was refused; or its time is up, and a later ballot has decided it.  This is the *)
(* one assumption about time: that no writer begins its change a minute after announcing it. *)
Fence(w) ==
    /\ writer[w] \in {"announced", "changed"}
    /\ writer' = [writer EXCEPT ![w] = "over"]
    /\ UNCHANGED <<changes, unconfirmed, ready, sent, arrived, replica>>

Abandon(w) ==
    /\ writer[w] = "over"
    /\ unconfirmed' = Remaining \ {w} /\ ready' = ready \cup Confirmed
    /\ UNCHANGED <<writer, changes, sent, arrived, replica>>

Send(g) ==
    /\ \A other \in ready : g <= other
    /\ sent' = sent \cup {g}
    /\ UNCHANGED <<writer, changes, unconfirmed, ready, arrived, replica>>

(* A destination bucket keeps the source's generation with each version. *)
Arrive(g) ==
    /\ arrived' = arrived \cup {g}
    /\ replica' = IF \A i \in DOMAIN replica : replica[i] < g THEN Append(replica, g) ELSE replica
    /\ UNCHANGED <<writer, changes, unconfirmed, ready, sent>>

Remove(g) ==
    /\ g \in arrived
    /\ ready' = ready \ {g}
    /\ UNCHANGED <<writer, changes, unconfirmed, sent, arrived, replica>>

Next ==
    \/ Finish
    \/ \E w \in Write : Announce(w) \/ Change(w) \/ Fence(w) \/ Abandon(w)
    \/ \E g \in ready : Send(g) \/ Remove(g)
    \/ \E g \in sent : Arrive(g)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Each change has arrived, or will be sent, whether or not its writer lives. *)
NoChangeIsLost == Generation \subseteq arrived \cup ready \cup Confirmed

(* A change arrives for the first time only after all earlier ones. *)
ArrivalsAreInOrder == arrived = 1..Cardinality(arrived)

(* The destination has the first changes of the source, each once. *)
TheReplicaIsAPrefix == \A i \in DOMAIN replica : replica[i] = i

THEOREM EveryChangeIsKeptUntilItArrivesInOrder == Spec => [](NoChangeIsLost /\ ArrivalsAreInOrder)

THEOREM AChangeIsReplicatedAtMostOnce == Spec => []TheReplicaIsAPrefix
=============================================================================
