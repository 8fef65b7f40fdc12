---- MODULE Functions ----
\* Stands in for part of the TLA+ Community Module of this name. A library that has the module takes precedence.
LOCAL INSTANCE Folds

Range(f) == {f[x] : x \in DOMAIN f}
Restrict(f, S) == [x \in S |-> f[x]]
RestrictDomain(f, Test(_)) == Restrict(f, {x \in DOMAIN f : Test(x)})
IsInjective(f) == \A x \in DOMAIN f : \A y \in (DOMAIN f) \ {x} : f[x] # f[y]

\* op(value, accumulated), in no particular order.
FoldFunctionOnSet(op(_, _), base, f, S) == MapThenFoldSet(op, base, LAMBDA x : f[x], LAMBDA T : CHOOSE x \in T : TRUE, S)
FoldFunction(op(_, _), base, f) == FoldFunctionOnSet(op, base, f, DOMAIN f)
====
