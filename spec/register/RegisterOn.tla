----------------------------- MODULE RegisterOn -----------------------------
(***************************************************************************)
(* From code back to spec: the bounded model continues from where real     *)
(* runs ended.  `checker explore` writes TraceEnds, with the end state of  *)
(* each accepted trace.  Each is an initial state here, and TLC does to it *)
(* what RegisterMC does to an empty register: fresh ballots above all used *)
(* ones, a write, a deletion, a quorum read, and every interleaving, loss  *)
(* and duplication, including that of messages that the run left in        *)
(* transit.                                                                *)
(*                                                                         *)
(* A trace does not contain the history variables of RegisterPromises.     *)
(* They are reconstructed so that they always claim less than may be true, *)
(* so every violation is real:                                             *)
(*                                                                         *)
(*  votes      what an acceptor holds, and what its replies show that it   *)
(*             held.  It accepted these; what else it accepted is          *)
(*             forgotten, so fewer ballots count as chosen than were.      *)
(*  lineage    the writes that a head remembers, which are its last ones.  *)
(*             Its generation shows how many came before, but not which    *)
(*             ones: Agreement compares what two heads both remember.      *)
(*  observed   the newest head that is chosen by those votes; a client may *)
(*             have seen a newer one.                                      *)
(*  collected  as many generations as a replica knows to be forgotten;     *)
(*             nothing else is known of these.                             *)
(*  start      0 for what was proposed in the run.  So only operations     *)
(*             that begin here must be as fresh as `observed`.             *)
(*                                                                         *)
(* `proposed` leaves out whatever can no longer be accepted, and is        *)
(* neither held by a replica nor in any reply, as nothing can come of it.  *)
(* The run's quorum reads are left out, too, as the nodes that asked are   *)
(* gone.                                                                   *)
(***************************************************************************)
EXTENDS RegisterPromises, TraceEnds

VARIABLE end       \* which of the end states this behaviour continues from

OnNode == 1..Size_node

-----------------------------------------------------------------------------
(* The part of an end state that the model continues with. *)

Held(e) ==
    { e.accepted[r] : r \in e.group.replicas }
        \cup { e.reply[c][r].accepted : c \in OnNode, r \in e.group.replicas }

Matters(e) ==
    { b \in DOMAIN e.proposed : b \in Held(e) \/ \E r \in e.group.replicas : b >= e.promised[r] }

Witnessed(e, r) == ({ e.accepted[r] } \cup { e.reply[c][r].accepted : c \in OnNode }) \ {None}

ChosenAt(e, b) ==
    Cardinality({ r \in e.group.replicas : b \in Witnessed(e, r) }) >= e.group.writeQuorum

Highest(generations) == CHOOSE g \in generations : \A other \in generations : other <= g

Remembered(h) == [i \in 1..Len(h.recent) |-> [write |-> h.recent[i]]]

OnInit ==
    /\ end \in 1..Len(Ends)
    /\ group = Ends[end].group
    /\ promised = Ends[end].promised
    /\ accepted = Ends[end].accepted
    /\ head = Ends[end].head
    /\ used = Ends[end].used
    /\ proposed = [b \in Matters(Ends[end]) |-> Ends[end].proposed[b]]
    /\ reply = Ends[end].reply
    /\ reads = <<>>
    /\ disk = [n \in OnNode |-> [Ends[end].disk[n] EXCEPT !.gatherings = {}]]
    /\ votes = [r \in OnNode |-> Witnessed(Ends[end], r)]
    /\ lineage = [b \in Matters(Ends[end]) |-> Remembered(Ends[end].proposed[b].head)]
    /\ start = [b \in Matters(Ends[end]) |-> 0]
    /\ attemptStart = [n \in OnNode |-> 0]
    /\ observed = Highest({0} \cup { Ends[end].proposed[b].head.generation :
                                      b \in { b \in Matters(Ends[end]) : ChosenAt(Ends[end], b) } })
    /\ responses = {}
    /\ readStart = <<>>
    /\ readResponses = <<>>
    /\ collected = { [i \in 1..Ends[end].head[r].generation |-> Gap] :
                      r \in { r \in Ends[end].group.replicas : Ends[end].accepted[r] = None } }

-----------------------------------------------------------------------------
(* What may happen from there: at two of the register's replicas, in   *)
(* the two rounds above the run's last.  Quorums larger than necessary *)
(* are left out, as a coordinator proceeds as soon as it has one.      *)

Serving(replicas) == { c \in replicas : Cardinality({ other \in replicas : other < c }) < 2 }

Top == Highest({ Ends[end].used[c] : c \in OnNode }) \div BallotBase

Fresh(c) == { BallotOf(Top + 1, c), BallotOf(Top + 2, c) }

Enough(size) == { counted \in SUBSET group.replicas : Cardinality(counted) = size }

(* Writes that the run has not seen: no head remembers an id below 1. *)
Asked ==
    { Plain("put", -1, 1),
      Plain("delete", -2, NoEtag),
      [Plain("put", -3, 1) EXCEPT !.condition = "absent"] }

OnNext ==
    /\ \/ \E c \in Serving(group.replicas) : \E b \in Fresh(c) : HPrepare(c, b)
       \/ \E c \in Serving(group.replicas), change \in Asked :
              \/ \E next \in {None} \cup Fresh(c) : HClaim(c, change, next)
              \/ \E counted \in Enough(ReadQuorum) : HPropose(c, counted, change, None)
       \/ \E c \in OnNode, b \in DOMAIN proposed : \E counted \in Enough(group.writeQuorum) :
              HAcknowledge(c, b, counted)
       \/ \E r \in group.replicas, c \in OnNode : used[c] # None /\ HPromise(r, used[c])
       \/ \E r \in group.replicas, b \in DOMAIN proposed : HAccept(r, b) \/ HAdopt(r, b)
       \/ \E n \in group.replicas : HRestart(n)
       \/ \E q \in ReadId : HReadBegins(q) \/ \E r \in group.replicas : HReport(r, q)
       \/ \E q \in ReadId, b \in {None} \cup DOMAIN proposed :
              \E counted \in Enough(Max(group.writeQuorum, ReadQuorum)) : HRead(q, counted, b)
    /\ UNCHANGED end

OnSpec == OnInit /\ [][OnNext]_<<allVars, end>>

(* The search is breadth-first, and stops when it has found as many states as requested. *)
OnEnough == TLCGet("distinct") < StatesMax

-----------------------------------------------------------------------------
(* Agreement, as far as heads remember: if two of them   *)
(* know the write of a generation, it is the same write. *)

Forgotten(b) == proposed[b].head.generation - Len(lineage[b]) + GapOf(lineage[b])

WriteOf(b, generation) == lineage[b][generation - Forgotten(b)].write

OnAgreement ==
    \A b \in DOMAIN proposed : Chosen(b) =>
        \A later \in DOMAIN proposed : later > b =>
            /\ proposed[later].head.generation >= proposed[b].head.generation
            /\ \A generation
                  \in (Max(Forgotten(b), Forgotten(later)) + 1)..proposed[b].head.generation :
                   WriteOf(b, generation) = WriteOf(later, generation)

(* A head remembers no more writes than led to it. *)
OnGenerations == \A b \in DOMAIN proposed : Forgotten(b) >= 0
=============================================================================
