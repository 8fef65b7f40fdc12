----------------------------- MODULE CopiesWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Copies: see Walk.  As in CopiesMC, only the disk   *)
(* of node 1 is restored.  Each state shows its watermark, as each node    *)
(* knows it.                                                               *)
(***************************************************************************)
EXTENDS Copies, Walk

WalkInit == InitWith(Node, 1, 2) /\ CopiesInit /\ step = <<"Init">>

WalkNext ==
    /\ Say(<<watermark[1], seen[2][1], seen[3][1]>>)
    /\ \/ Every(3) /\ Do(<<"Copy">>, Copy(1))
       \/ (watermark[1] + 1) % WatermarksPerDisk # 0 /\ Do(<<"Rise">>, Rise(1))
       \/ Do(<<"PutBack">>, PutBack(1))
       \/ \E n \in Node :
           \/ ~asks[n] /\ Do(<<"See", n>>, See(n, 1))
           \/ Every(4) /\ Do(<<"Start", n>>, Start(n))
           \/ Do(<<"Compare", n>>, Compare(n))
=============================================================================
