---- MODULE Every ----
\* Every construct of TLA+ expressions, for test_printer.py. The definitions mean nothing.
EXTENDS Integers, Sequences, TLC
CONSTANT K, G(_)
VARIABLES x, y
I == INSTANCE Inner WITH v <- x + 1, F <- G
P(q) == INSTANCE Inner WITH v <- q, F <- LAMBDA z : z
INSTANCE Inner WITH v <- y, F <- G
a ++ b == a - (-b)
f[n \in Nat] == IF n = 0 THEN 1 ELSE f[n - 1]
Ap(H(_, _), a) == H(a, a)
Literals == <<1, " a\"b\\ <\n", "", TRUE, BOOLEAN, STRING, {}, \h1F, 1.5>>
Sets == <<{a \in K : a}, {<<a, b>> \in K : a}, {a : a, b \in K, <<c>> \in K}, K \X K \X K, SUBSET (UNION (DOMAIN K)), K \ K, K \cup K, 1..2, K \notin K, K # K, 1 <= 2, K \o K>>
Functions == <<[a \in K |-> a], [K -> K], [a |-> 1], [a : K], x.a, x[1, 2], [x EXCEPT ![1].a = @ + 1, ![1, 2] = [@ EXCEPT !.b = @]]>>
Logic == /\ \E a : \A b : ~a => (b <=> a)
         /\ \/ CHOOSE a : a
            \/ CHOOSE <<a, b>> \in K : a /\ b
            \/ CHOOSE <<a, b>> : a \/ b
         /\ CASE x -> 1 [] OTHER -> 2
Lets == LET RECURSIVE R(_)
            R(n) == R(n)
            g[n \in K] == g[n]
            h[n \in K] == n
            a ** b == a
        IN Ap(LAMBDA a, b : R(a), g) ** Ap(+, h) ** Ap(++, 1)
LetI == LET J == INSTANCE Inner WITH v <- x, F <- G IN J!Two
Members == I!Get(1) + P(2)!Get(3) + Two
Labelled == lab :: x' = 1
Sub == Logic!1 /\ Ap(+, 1)!1
Temporal == [][(UNCHANGED x) \cdot (ENABLED y)]_x /\ <><<x>>_y /\ WF_x(y) /\ SF_x(y) /\ (x ~> y) /\ (x -+-> y) /\ \EE a : \AA b : a
THEOREM Th == x
UseTh == Th
Tight == <<x[1]'.a, x.a', {(x \in K)}, {(x \in K) : a \in K}, <<<<>>>>, (x /\ y) /\ x, I!%%(1, 2), [x EXCEPT !["IN"] = 1]>>
Shadows(later) == \E Th2 \in later : LET Last == Th2 IN Last
later == 1
ASSUME Th2 == K
Last == Th2
====
