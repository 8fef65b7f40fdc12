---- MODULE BagsExt ----
\* Stands in for part of the TLA+ Community Module of this name. A library that has the module takes precedence.
LOCAL INSTANCE Integers
LOCAL INSTANCE Bags
LOCAL INSTANCE FiniteSetsExt

BagAdd(B, x) == B (+) SetToBag({x})
BagRemove(B, x) == B (-) SetToBag({x})
BagRemoveAll(B, x) == [y \in (DOMAIN B) \ {x} |-> B[y]]

\* op(accumulated, member), once for each copy, in no particular order.
FoldBag(op(_, _), base, B) ==
    FoldSet(LAMBDA copy, folded : op(folded, copy[1]), base, UNION {{x} \X (1..B[x]) : x \in DOMAIN B})
====
