-------------------------------- MODULE Codes --------------------------------
(***************************************************************************)
(* Which shards of a stripe suffice.  A code is a record: the shards       *)
(* 0..k-1 are the data, the next `local' are the parities of equal groups  *)
(* of them, and the last m are global parities.  Reed-Solomon has no local *)
(* ones, and replication has k = 1.                                        *)
(*                                                                         *)
(* The algebra is not modelled: impl/bodies/codec.py proves at each start  *)
(* that its backend decodes what Decodable says.  The same rules in Python *)
(* are in impl/protocol/striping.py.                                       *)
(***************************************************************************)
EXTENDS Integers, FiniteSets

Min(a, b) == IF a < b THEN a ELSE b

Indexes(c) == 0..(c.k + c.local + c.m - 1)
Globals(c) == (c.k + c.local)..(c.k + c.local + c.m - 1)
Groups(c) == 0..(c.local - 1)
Members(c, g) == {i \in 0..(c.k - 1) : i \div (c.k \div c.local) = g} \cup {c.k + g}

(* The shards I, and each one that is the only one missing in its group.   *)
Repaired(c, I) == I \cup UNION {Members(c, g) : g \in {h \in Groups(c) : Cardinality(Members(c, h) \ I) = 1}}

(* The local parities add up to one more global parity, so they count as   *)
(* one if all are known (Huang, Chen and Li, Pyramid Codes, 2007).         *)
Decodable(c, I) ==
    LET known == Repaired(c, I)
        extra == IF c.local > 0 /\ \A g \in Groups(c) : c.k + g \in known THEN 1 ELSE 0
    IN  Cardinality(known \cap ((0..(c.k - 1)) \cup Globals(c))) + extra >= c.k

CanRebuild(c, I, wanted) == wanted \subseteq Repaired(c, I) \/ Decodable(c, I)

(* How many shards of a whole stripe may be lost, whichever they are.      *)
Tolerance(c) == c.m + Min(c.local, 1)

(* A copy of a shard is <<node, index>>.                                   *)
NodesOf(S) == {s[1] : s \in S}
IndexesOf(S) == {s[2] : s \in S}

(* The copies S stay decodable, whichever `losses' nodes are lost.         *)
RECURSIVE Survives(_, _, _)
Survives(c, S, losses) ==
    /\ Decodable(c, IndexesOf(S))
    /\ losses > 0 => \A n \in NodesOf(S) : Survives(c, {s \in S : s[1] # n}, losses - 1)

(* With one shard on each node, this is k + 1 of them.                     *)
IsDurable(c, S) == Survives(c, S, Min(Tolerance(c), 1))

(* Every shard, on as many of a cluster's `nodes' as can be used.          *)
IsWhole(c, S, nodes) ==
    /\ IndexesOf(S) = Indexes(c)
    /\ Cardinality(S) = Cardinality(Indexes(c))
    /\ Cardinality(NodesOf(S)) >= Min(Cardinality(Indexes(c)), nodes)
=============================================================================
