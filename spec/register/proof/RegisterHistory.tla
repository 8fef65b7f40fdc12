--------------------------- MODULE RegisterHistory --------------------------
(***************************************************************************)
(* The behaviours that the proof is about: those of Register and Healing,  *)
(* together with the history variables that the promises mention.          *)
(*                                                                         *)
(* The actions HX of RegisterPromises leave out steps, to keep the models  *)
(* small.  A proof must not do that.  Here the history is written by one   *)
(* formula, `Record`, which is conjoined to the protocol's own next-state  *)
(* relation and forbids none of its steps.                                 *)
(*                                                                         *)
(* The end of the module has the three hypotheses of the theorem about     *)
(* Healing.  RegisterProof states the theorems.                            *)
(***************************************************************************)
EXTENDS RegisterPromises

VARIABLES
    proposedBefore,  \* read id -> the ballots that were proposed when the read began
    chosenBefore,    \* read id -> the ballots that were chosen when the read began
    gathered,        \* [Node -> set of read ids]: the reads that Gather began for the current disk
    barrier          \* [Node -> ballot]: the highest ballot with a stale reply at the last Collect

recordedVars == <<allVars, proposedBefore, chosenBefore, gathered, barrier>>

Proposals == DOMAIN proposed
ChosenBallots == { b \in Proposals : Chosen(b) }
Behind(n) == disk[n].behind

(* The ballots for which a coordinator holds a stale reply: one with a head from below ballot v. *)
Replies == UNION { { reply[c][r] : r \in Node } : c \in Node }
StaleBallots(v) == { m.promised : m \in { m \in Replies : None < m.accepted /\ m.accepted < v } }

(* Kinds of steps, recognized by their effect on one node. *)
Loses(n) == disk'[n].generation # disk[n].generation
BeginsToGather(n) == disk'[n].epoch # disk[n].epoch
Returns(n) == Behind(n) /\ ~Behind(n)'
Forgets(r) == accepted[r] # None /\ accepted'[r] = None /\ promised'[r] = promised[r]
Speaks(r) ==
    \/ \E c \in Node : reply'[c][r] # reply[c][r] /\ reply'[c][r] # NoReply
    \/ \E q \in DOMAIN reads' : ReportsBy(r, q)' # ReportsBy(r, q)
Rejoins(r) == \E counted \in SUBSET Node : Rejoin(r, used[r], counted)

-----------------------------------------------------------------------------
EmptyHistory ==
    /\ votes = [n \in Node |-> {}]
    /\ attemptStart = [n \in Node |-> 0]
    /\ gathered = [n \in Node |-> {}]
    /\ barrier = [n \in Node |-> None]
    /\ lineage = <<>> /\ start = <<>> /\ collected = {}
    /\ readStart = <<>> /\ proposedBefore = <<>> /\ chosenBefore = <<>>
    /\ observed = 0 /\ responses = {} /\ readResponses = <<>>

(* The function f, extended to a larger domain by one value. *)
Filled(f, domain, value) == [key \in domain |-> IF key \in DOMAIN f THEN f[key] ELSE value]

(* Votes are counted until their ballot is chosen.  Later votes would not change `Chosen`.  As in *)
(* HGather, the other votes of a lost disk are dropped once nobody can count them.                *)
RecordVotes ==
    votes' = [r \in Node |->
                 IF BeginsToGather(r) THEN votes[r] \cap ChosenBallots
                 ELSE votes[r] \cup ({accepted'[r]} \ ({None} \cup ChosenBallots))]

(* Holds if the step makes a proposal whose lineage satisfies P. *)
ProposesWith(P(_)) ==
    \E c \in Node :
        \/ \E next \in Ballot \cup {None}, change \in Change :
               \/ Claim(c, c, next, change) /\ P(Extended(<<>>, change, NoHead))
               \/ \E counted \in SUBSET group.replicas :
                      /\ Propose(c, used[c], next, counted, change)
                      /\ P(Extended(FoundLineage(c, counted), change, Found(c, counted)))
        \/ \E counted \in SUBSET Node : Rejoin(c, used[c], counted) /\ P(FoundLineage(c, counted))

AddsLineage(line) == lineage' = Filled(lineage, Proposals', line)
RecordLineage == IF proposed' = proposed THEN lineage' = lineage ELSE ProposesWith(AddsLineage)

(* A write counts as beginning with its proposal, and a read with its first report.  Both really *)
(* begin earlier, when clients have seen less, so this makes the promises of freshness stronger. *)
RecordStarts ==
    /\ attemptStart' = attemptStart
    /\ start' = Filled(start, Proposals', observed)
    /\ readStart' = Filled(readStart, DOMAIN reads', observed)
    /\ proposedBefore' = Filled(proposedBefore, DOMAIN reads', Proposals)
    /\ chosenBefore' = Filled(chosenBefore, DOMAIN reads', ChosenBallots)

RecordCollected ==
    collected' = collected \cup { lineage[accepted[r]] : r \in { r \in Node : Forgets(r) } }

RecordBarriers ==
    barrier' = [r \in Node |-> IF Forgets(r) THEN Most({None} \cup StaleBallots(accepted[r]))
                               ELSE IF Loses(r) THEN None ELSE barrier[r]]

RecordGathered ==
    gathered' = [n \in Node |->
                    IF Loses(n) THEN {}
                    ELSE IF BeginsToGather(n) THEN gathered[n] \cup (DOMAIN reads' \ DOMAIN reads)
                    ELSE gathered[n]]

RecordAcknowledgement(b) ==
    /\ responses' = responses \cup {[ballot |-> b, generation |-> proposed[b].head.generation]}
    /\ observed' = Max(observed, proposed[b].head.generation)
    /\ readResponses' = readResponses

ReadResponse(b) == [ballot |-> b, generation |-> IF b = None THEN Gone ELSE HeadAt(b).generation]

RecordRead(q, b) ==
    /\ readResponses' = (q :> ReadResponse(b)) @@ readResponses
    /\ observed' = Max(observed, HeadAt(b).generation)
    /\ responses' = responses

(* Acknowledge and Read change no variable of the protocol.  A step that changes none may *)
(* therefore be recorded as any response that is possible, or as none.                    *)
RecordResponses ==
    \/ UNCHANGED <<observed, responses, readResponses>>
    \/ \E c \in Node, b \in Proposals, counted \in SUBSET Node :
           Acknowledge(c, b, counted) /\ RecordAcknowledgement(b)
    \/ \E q \in DOMAIN reads, counted \in SUBSET Node, b \in Proposals \cup {None} :
           Read(q, counted, b) /\ RecordRead(q, b)

(* Every step can be recorded.  That is evident for all conjuncts but RecordLineage, for which it *)
(* is the theorem EveryProposalHasALineage.                                                       *)
Record ==
    /\ RecordVotes /\ RecordLineage /\ RecordStarts /\ RecordResponses
    /\ RecordCollected /\ RecordBarriers /\ RecordGathered

RecordedSpec == Init /\ EmptyHistory /\ [][Next /\ Record]_recordedVars

-----------------------------------------------------------------------------
(* The hypotheses about Healing: three rules that its actions do not state.  Without any one of *)
(* them, TLC refutes Agreement in InvariantMC.                                                  *)

(* Collect uses a read that began after the tombstone was proposed. *)
CollectUsesANewRead ==
    \A r \in Node : Forgets(r) =>
        \E q \in DOMAIN reads :
            /\ Collect(r, q, accepted[r], group.replicas)
            /\ accepted[r] \in proposedBefore[q]

(* Back uses a read that the node began for its current disk. *)
BackUsesItsOwnRead ==
    \A n \in Node : Returns(n) =>
        Rejoins(n) \/ \E q \in gathered[n], counted \in SUBSET Node : Back(n, q, counted)

(* After Collect, a replica raises its floor to every ballot with a stale reply, before it tells *)
(* anybody that it holds nothing.  A node takes the highest promise that the replicas reported.  *)
FloorPassesStaleReplies ==
    \A r \in Node : Speaks(r) /\ accepted'[r] = None => barrier[r] <= promised[r]

Rules == CollectUsesANewRead /\ BackUsesItsOwnRead /\ FloorPassesStaleReplies

RecordedHealingSpec == Init /\ EmptyHistory /\ [][HealingNext /\ Record]_recordedVars
=============================================================================
