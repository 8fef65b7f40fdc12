---- MODULE Folds ----
\* Stands in for part of the TLA+ Community Module of this name. A library that has the module takes precedence.

\* Binding a value with \in makes TLC compute it once, however often op uses it.
MapThenFoldSet(op(_, _), base, f(_), choose(_), S) ==
    LET RECURSIVE over(_)
        over(rest) ==
            IF rest = {} THEN base
            ELSE CHOOSE result \in UNION {UNION {{op(f(x), folded) : folded \in {over(others)}} : others \in {rest \ {x}}}
                                          : x \in {choose(rest)}} : TRUE
    IN  over(S)
====
