---- MODULE NaturalsInduction ----
\* Stands in for the proof system's module: the names that proofs cite, which TLC never evaluates.
\* A library that has the module takes precedence.
EXTENDS Integers, TLAPS
NatInduction == TRUE
DownwardNatInduction == TRUE
GeneralNatInduction == TRUE
SmallestNatural == TRUE
====
