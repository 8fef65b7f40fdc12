------------------------------- MODULE Copies -------------------------------
(***************************************************************************)
(* How a node notices that its disk was rolled back: restored from a       *)
(* backup.                                                                 *)
(*                                                                         *)
(* An acceptor whose disk is restored from a backup has forgotten what it  *)
(* promised and accepted since, and does not know it.  So each disk has a  *)
(* watermark that rises now and then, and the other nodes remember the     *)
(* highest watermark that they have seen.  A starting node compares the    *)
(* two before it votes, and treats a rolled-back disk as a lost disk (Lose *)
(* of Healing).                                                            *)
(*                                                                         *)
(* This cannot recognise every copy.  One that was made after the          *)
(* watermark last rose is indistinguishable from the disk itself, and an   *)
(* older one is recognised only by nodes that have seen the watermark      *)
(* since.  So PutBack restores only copies that some other node can        *)
(* recognise: what is shown is that such a copy does no harm.              *)
(***************************************************************************)
EXTENDS Healing

VARIABLES
    watermark,     \* [Node -> number]  durable: how far each disk has come
    seen,          \* [Node -> [Node -> number]]  durable: the highest watermark that a node has
                   \* seen of another one's disk
    copy,          \* [Node -> Copy]    the copy that was made of each disk
    asks           \* [Node -> BOOLEAN] whether a node has started but not compared yet: it does
                   \* nothing else before that

copyVars == <<watermark, seen, copy, asks>>

WatermarksPerDisk == 10

NoCopy == [watermark |-> -1, promised |-> None, accepted |-> None, head |-> NoHead, used |-> None]

CopiesInit ==
    /\ watermark = [n \in Node |-> 0]
    /\ seen = [c \in Node |-> [n \in Node |-> 0]]
    /\ copy = [n \in Node |-> NoCopy]
    /\ asks = [n \in Node |-> FALSE]

(* An operator copies the disk of a node. *)
Copy(n) ==
    /\ copy' = [copy EXCEPT ![n] =
           [watermark |-> watermark[n], promised |-> promised[n], accepted |-> accepted[n],
            head |-> head[n], used |-> used[n]]]
    /\ UNCHANGED <<vars, watermark, seen, asks>>

(* The watermark rises on its own disk first; otherwise, a crash would leave a disk that looks *)
(* old.                                                                                        *)
Rise(n) ==
    /\ ~asks[n]
    /\ watermark' = [watermark EXCEPT ![n] = @ + 1]
    /\ UNCHANGED <<vars, seen, copy, asks>>

(* Another node sees the watermark, and records it durably. *)
See(c, n) ==
    /\ c # n
    /\ ~asks[n]
    /\ seen' = [seen EXCEPT ![c][n] = Max(@, watermark[n])]
    /\ UNCHANGED <<vars, watermark, copy, asks>>

(* A node stops, and is started again: what it has seen is on its disk. *)
Start(n) ==
    /\ Restart(n)
    /\ asks' = [asks EXCEPT ![n] = TRUE]
    /\ UNCHANGED <<watermark, seen, copy>>

(* A node stops, and is started on a copy of its disk that some other node can recognise as old. *)
PutBack(n) ==
    /\ copy[n] # NoCopy
    /\ \E c \in Node \ {n} : seen[c][n] > copy[n].watermark
    /\ promised' = [promised EXCEPT ![n] = copy[n].promised]
    /\ accepted' = [accepted EXCEPT ![n] = copy[n].accepted]
    /\ head' = [head EXCEPT ![n] = copy[n].head]
    /\ used' = [used EXCEPT ![n] = copy[n].used]
    /\ watermark' = [watermark EXCEPT ![n] = copy[n].watermark]
    /\ reply' = [reply EXCEPT ![n] = [r \in Node |-> NoReply]]
    /\ asks' = [asks EXCEPT ![n] = TRUE]
    /\ UNCHANGED <<group, proposed, reads, disk, seen, copy>>

(* Compare with what others have seen.  Marks of a *)
(* later disk generation are above those of all    *)
(* earlier ones.                                   *)
Compare(n) ==
    /\ asks[n]
    /\ IF \E c \in Node \ {n} : seen[c][n] > watermark[n]
       THEN Lose(n) /\ watermark' = [watermark EXCEPT ![n] = disk[n].generation * WatermarksPerDisk]
       ELSE UNCHANGED <<vars, watermark>>
    /\ asks' = [asks EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<seen, copy>>

-----------------------------------------------------------------------------
(* Until it has compared, a node neither votes nor coordinates: what is on its disk stays. *)
IsIdle(n) ==
    /\ promised'[n] = promised[n]
    /\ accepted'[n] = accepted[n]
    /\ head'[n] = head[n]
    /\ used'[n] = used[n]

CopiesNext ==
    \/ HealingNext /\ (\A n \in Node : asks[n] => IsIdle(n)) /\ UNCHANGED copyVars
    \/ \E n \in Node :
           Copy(n) \/ Rise(n) \/ Start(n) \/ PutBack(n) \/ Compare(n) \/ \E c \in Node : See(c, n)

CopiesSpec == Init /\ CopiesInit /\ [][CopiesNext]_<<vars, copyVars>>

-----------------------------------------------------------------------------
CopiesTypeOK ==
    /\ watermark \in [Node -> Nat]
    /\ seen \in [Node -> [Node -> Nat]]
    /\ copy \in [Node -> {NoCopy} \cup
           [watermark : Nat, promised : Nat, accepted : Nat, head : AnyHead, used : Nat]]
    /\ asks \in [Node -> BOOLEAN]

THEOREM EachVariableOfCopiesHasItsType == CopiesSpec => []CopiesTypeOK
=============================================================================
