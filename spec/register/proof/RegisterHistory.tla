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
(* RegisterProof states the theorems.                                      *)
(***************************************************************************)
EXTENDS RegisterPromises

VARIABLE chosenBefore   \* read id -> the ballots that were chosen when the read began

recordedVars == <<allVars, chosenBefore>>

Proposals == DOMAIN proposed
ChosenBallots == { b \in Proposals : Chosen(b) }

(* Two kinds of steps that the history records. *)
BeginsToGather(n) == disk'[n].epoch # disk[n].epoch
Forgets(r) == \E q \in DOMAIN reads : Collect(r, q, accepted[r], group.replicas)

-----------------------------------------------------------------------------
EmptyHistory ==
    /\ votes = [n \in Node |-> {}]
    /\ attemptStart = [n \in Node |-> 0]
    /\ lineage = <<>> /\ start = <<>> /\ collected = {}
    /\ readStart = <<>> /\ chosenBefore = <<>>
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
    /\ chosenBefore' = Filled(chosenBefore, DOMAIN reads', ChosenBallots)

RecordCollected ==
    collected' = collected \cup { lineage[accepted[r]] : r \in { r \in Node : Forgets(r) } }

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
Record == RecordVotes /\ RecordLineage /\ RecordStarts /\ RecordResponses /\ RecordCollected

RecordedSpec == Init /\ EmptyHistory /\ [][Next /\ Record]_recordedVars

RecordedHealingSpec == Init /\ EmptyHistory /\ [][HealingNext /\ Record]_recordedVars
=============================================================================
