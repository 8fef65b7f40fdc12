--------------------------- MODULE RegisterStepsMC --------------------------
(***************************************************************************)
(* A replay applies actions to the values that events report, whereas      *)
(* HealingNext chooses some arguments itself: the ballot of a claim, for   *)
(* example.  This model applies each action to all values of its           *)
(* parameters' types, whether or not they make sense, and checks that      *)
(* every resulting behaviour is one of HealingSpec.                        *)
(*                                                                         *)
(* So many choices allow no deep search.  A fixed tour therefore leads     *)
(* through states in which each action is enabled, and a few arbitrary     *)
(* steps are taken from every initial state and from every state of the    *)
(* tour.                                                                   *)
(***************************************************************************)
EXTENDS TracedRegister

CONSTANT StepsMax

VARIABLES
    toured,     \* how many steps of the tour were taken
    steps       \* how many arbitrary steps followed

Reading == Traced(Plain("read", NoWrite, NoEtag))
ReadOrPut == { Reading, [Traced(Plain("put", 1, 1)) EXCEPT !.held = <<NullVersion>>] }

AnyInit ==
    \E replicas \in SUBSET (Node \cup {0}), preferred \in Node \cup {0}, writeQuorum \in 0..3 :
        InitFor(replicas, preferred, writeQuorum)

(* Refuse, Acknowledge and Read change nothing, so they need no place here. *)
AnyStep ==
    \E n \in Node :
        \/ Restart(n) \/ Lose(n)
        \/ \E other \in Node : FenceDisk(n, other)
        \/ \E q \in ReadId :
               \/ Report(n, q) \/ Gather(n, q)
               \/ \E counted \in SUBSET Node : Back(n, q, counted)
        \/ \E b \in Ballot :
               \/ Prepare(n, b) \/ Accept(n, b) \/ Adopt(n, b) \/ Promise(n, b)
               \/ \E generation \in SlotFloor : Floor(n, b, generation)
               \/ \E next \in Ballot \cup {None}, change \in Change :
                      \/ Claim(n, b, next, change)
                      \/ \E counted \in SUBSET Node : Propose(n, b, next, counted, change)
               \/ \E counted \in SUBSET Node :
                      \/ Rejoin(n, b, counted)
                      \/ \E q \in ReadId : Collect(n, q, b, counted)

Tour ==
    \/ toured = 0 /\ group.writeQuorum = 2 /\ Claim(1, 1, BallotOf(1, 1), Reading)
    \/ toured = 1 /\ Accept(2, 1)
    \/ toured = 2 /\ Report(1, 1)
    \/ toured = 3 /\ Report(2, 1)
    \/ toured = 4 /\ Collect(1, 1, 1, Node)
    \/ toured = 5 /\ Lose(2)
    \/ toured = 6 /\ FenceDisk(1, 2)
    \/ toured = 7 /\ Prepare(2, BallotOf(1, 2))
    \/ toured = 8 /\ Promise(1, BallotOf(1, 2))
    \/ toured = 9 /\ Gather(2, 2)
    \/ toured = 10 /\ Report(1, 2)

StepsNext ==
    \/ steps = 0 /\ Tour /\ toured' = toured + 1 /\ UNCHANGED steps
    \/ steps < StepsMax /\ AnyStep /\ steps' = steps + 1 /\ UNCHANGED toured

StepsSpec == AnyInit /\ toured = 0 /\ steps = 0 /\ [][StepsNext]_<<vars, toured, steps>>

THEOREM AReplayIsABehaviourOfTheRegister == StepsSpec => HealingSpec
=============================================================================
