---- MODULE SequencesExt ----
\* Stands in for part of the TLA+ Community Module of this name. A library that has the module takes precedence.
LOCAL INSTANCE Integers
LOCAL INSTANCE Sequences
LOCAL INSTANCE TLC
LOCAL INSTANCE Folds
LOCAL INSTANCE FiniteSetsExt

ToSet(s) == {s[i] : i \in DOMAIN s}
SetToSeq(S) == FoldSet(LAMBDA x, s : <<x>> \o s, <<>>, S)
SetToSortSeq(S, Before(_, _)) == SortSeq(SetToSeq(S), Before)
Contains(s, x) == x \in ToSet(s)
Last(s) == s[Len(s)]
Front(s) == SubSeq(s, 1, Len(s) - 1)
Reverse(s) == [i \in DOMAIN s |-> s[Len(s) + 1 - i]]
Remove(s, x) == SelectSeq(s, LAMBDA y : y # x)
RemoveAt(s, at) == [i \in 1..(Len(s) - 1) |-> s[IF i < at THEN i ELSE i + 1]]
IsPrefix(s, t) == Len(s) <= Len(t) /\ s = SubSeq(t, 1, Len(s))
IsStrictPrefix(s, t) == Len(s) < Len(t) /\ IsPrefix(s, t)
IsSuffix(s, t) == Len(s) <= Len(t) /\ s = SubSeq(t, Len(t) - Len(s) + 1, Len(t))

\* The first or the last index of s whose item passes the test; 0 if there is none.
SelectInSubSeq(s, from, to, Test(_)) == LET I == {i \in from..to : Test(s[i])} IN IF I = {} THEN 0 ELSE Min(I)
SelectLastInSubSeq(s, from, to, Test(_)) == LET I == {i \in from..to : Test(s[i])} IN IF I = {} THEN 0 ELSE Max(I)
SelectInSeq(s, Test(_)) == SelectInSubSeq(s, 1, Len(s), Test)
SelectLastInSeq(s, Test(_)) == SelectLastInSubSeq(s, 1, Len(s), Test)

\* FoldLeft has op(accumulated, item); the other two have op(item, accumulated).
FoldRight(op(_, _), s, base) == MapThenFoldSet(op, base, LAMBDA i : s[i], Min, DOMAIN s)
FoldSeq(op(_, _), base, s) == FoldRight(op, Reverse(s), base)
FoldLeft(op(_, _), base, s) == FoldSeq(LAMBDA x, folded : op(folded, x), base, s)
FlattenSeq(ss) == FoldRight(LAMBDA s, rest : s \o rest, ss, <<>>)
====
