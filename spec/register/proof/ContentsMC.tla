----------------------------- MODULE ContentsMC -----------------------------
(***************************************************************************)
(* Small models of the behaviours that ContentsProof, FoldProof and        *)
(* LinearProof are about.  They need no TLAPS.  They show that the         *)
(* hypotheses can be satisfied while clients write, are refused, and read. *)
(***************************************************************************)
EXTENDS InvariantMC, RegisterContents

contentsVars == <<modelVars, invoked, completed>>

(* The model with TracedApply replaces AsChange by Traced, and Extended by ExtendedInReplays. *)
AsChange(change) == change
ExtendedInReplays(line, change, h) == IF TracedOutcome(change, h) = "applied" THEN Append(line, change) ELSE line

Create == AsChange([Put EXCEPT !.condition = "absent"])
Replace == AsChange([Plain("put", 3, 2) EXCEPT !.condition = "etag_is", !.wantedEtag = 1])
CreateAgain == AsChange([Plain("put", 4, 3) EXCEPT !.condition = "absent"])
Remove == AsChange(Delete)
PlainChanges == {Create, Replace, CreateAgain, Remove}

(* An object is created, and a second creator is refused.  The object is replaced, while a read *)
(* that began earlier still returns the old etag.                                               *)
CompareAndSet ==
    << <<"Invoke", 1>>, <<"Claim", 1, 5, Create>>, <<"Accept", 2, 1>>, <<"Complete", 1, 1>>,
       <<"Invoke", 2>>, <<"Propose", 1, 9, {1, 2}, CreateAgain>>, <<"Accept", 1, 5>>, <<"Accept", 2, 5>>,
       <<"Complete", 2, 5>>, <<"Accept", 3, 5>>,
       <<"Invoke", 3>>, <<"Report", 1, 1>>, <<"Report", 2, 1>>, <<"Report", 3, 1>>,
       <<"Propose", 1, None, {1, 2}, Replace>>, <<"Accept", 1, 9>>, <<"Accept", 2, 9>>,
       <<"Invoke", 4>>, <<"Complete", 3, 5>> >>

(* A write takes effect only together with the next one, at a node that has lost its disk. *)
RecoveredWrite ==
    << <<"Claim", 1, None, Create>>, <<"Lose", 2>>, <<"FenceDisk", 1, 2>>, <<"FenceDisk", 3, 2>>,
       <<"Prepare", 2, 6>>, <<"Promise", 1, 6>>, <<"Promise", 3, 6>>, <<"Rejoin", 2>>,
       <<"Invoke", 1>>, <<"Prepare", 3, 7>>, <<"Promise", 2, 7>>, <<"Promise", 3, 7>>,
       <<"Propose", 3, None, {2, 3}, Replace>>, <<"Accept", 2, 7>>, <<"Accept", 3, 7>>, <<"Complete", 1, 7>> >>

(* An object is deleted and forgotten.  A read finds nothing, and the object is created again.  *)
(* The deletion is never chosen, because the first vote for it lapses with a lost disk.  So the *)
(* mapping to LinearRegister misses it, and LinearProof needs NothingIsCollected.               *)
CreatedAgain ==
    << <<"Claim", 1, None, Create>>, <<"Accept", 2, 1>>,
       <<"Prepare", 1, 5>>, <<"Promise", 1, 5>>, <<"Promise", 3, 5>>, <<"Propose", 1, None, {1, 3}, Remove>>,
       <<"Accept", 1, 5>>, <<"Report", 1, 1>>,
       <<"Lose", 1>>, <<"FenceDisk", 2, 1>>, <<"FenceDisk", 3, 1>>, <<"Gather", 1, 3>>,
       <<"Accept", 2, 5>>, <<"Report", 2, 1>>, <<"Report", 3, 1>>, <<"Collect", 2, 1>>,
       <<"Invoke", 1>>, <<"Report", 2, 2>>, <<"Report", 3, 2>>, <<"Complete", 1, None>>,
       <<"Invoke", 2>>, <<"Prepare", 3, 7>>, <<"Promise", 2, 7>>, <<"Promise", 3, 7>>,
       <<"Propose", 3, None, {2, 3}, CreateAgain>>, <<"Accept", 2, 7>>, <<"Accept", 3, 7>>, <<"Complete", 2, 7>> >>

TakeWithClients(step) ==
    CASE step[1] = "Invoke"   -> Invoke(step[2])
      [] step[1] = "Complete" -> Complete(step[2], step[3])
      [] OTHER                -> Take(step) /\ Record /\ UNCHANGED <<invoked, completed>>

ContentsInit ==
    /\ InitWith(Node, 1, 2) /\ EmptyHistory /\ NoOperations /\ steps = 0
    /\ script \in {CompareAndSet, RecoveredWrite, CreatedAgain}

(* As in InvariantMC, a behaviour follows its script to any point, and then takes any steps. *)
ContentsNext ==
    \/ script # <<>> /\ TakeWithClients(Head(script)) /\ script' = Tail(script) /\ steps' = steps
    \/ steps < StepsMax /\ WithClients(HealingNext) /\ script' = <<>> /\ steps' = steps + 1

ContentsSpec == ContentsInit /\ [][ContentsNext]_contentsVars

-----------------------------------------------------------------------------
(* No script is stuck, so the states that it describes are reached. *)
ScriptsTakeTheirSteps == script # <<>> => ENABLED TakeWithClients(Head(script))

(* HeadsAreFolds, with the heads that TLC cannot guess. *)
HeadsAlong(line) ==
    LET after[i \in 0..Len(line)] == IF i = 0 \/ line[i] = Gap THEN Vacant(i) ELSE Apply(line[i], after[i - 1])
    IN  after

FoldsGiveTheHeads ==
    \A b \in Proposals :
        LET heads == HeadsAlong(lineage[b]) IN IsFold(heads, lineage[b]) /\ heads[Len(lineage[b])] = proposed[b].head

ChangesAreDecidedRightly == [][ChangesSeeTheLastWrite]_recordedVars

IsLinearUntilCollected ==
    Linear!Init /\ [][WritesArePlain' /\ (NothingIsCollected' => Linear!Next)]_<<Writes, Begun, Responded>>

THEOREM AReadReturnsTheLastWrite ==
    ContentsSpec =>
        [](ScriptsTakeTheirSteps /\ InvocationsAreRecorded /\ ContentPromises /\ FoldsGiveTheHeads)
        /\ ChangesAreDecidedRightly /\ IsLinearUntilCollected
=============================================================================
