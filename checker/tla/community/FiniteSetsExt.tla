---- MODULE FiniteSetsExt ----
\* Stands in for part of the TLA+ Community Module of this name. A library that has the module takes precedence.
LOCAL INSTANCE Integers
LOCAL INSTANCE FiniteSets
LOCAL INSTANCE Folds

Max(S) == CHOOSE most \in S : ~\E x \in S : x > most
Min(S) == CHOOSE least \in S : ~\E x \in S : x < least
Quantify(S, Test(_)) == Cardinality({x \in S : Test(x)})
kSubset(k, S) == {T \in SUBSET S : Cardinality(T) = k}
SymDiff(S, T) == (S \cup T) \ (S \cap T)

\* op(member, accumulated), in no particular order.
FoldSet(op(_, _), base, S) == MapThenFoldSet(op, base, LAMBDA x : x, LAMBDA T : CHOOSE x \in T : TRUE, S)
SumSet(S) == FoldSet(LAMBDA x, sum : x + sum, 0, S)
====
