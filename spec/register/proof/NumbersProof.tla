---------------------------- MODULE NumbersProof ----------------------------
(***************************************************************************)
(* Facts about numbers and functions that do not depend on any protocol.   *)
(* They are stated in first-order form, so that the proofs need no         *)
(* Isabelle.                                                               *)
(***************************************************************************)
EXTENDS Integers, TLC, FiniteSetTheorems, WellFoundedInduction, TLAPS

LEMMA Least == ASSUME NEW T, T \subseteq Nat, T # {} PROVE \E x \in T : \A y \in T : x <= y
<1> DEFINE R == OpToRel(<, Nat)
<1>1. IsWellFoundedOn(R, Nat) BY NatLessThanWellFounded
<1>2. \A x, y \in Nat : y < x => <<y, x>> \in R BY DEF OpToRel
<1> HIDE DEF R
<1>3. PICK x \in T : \A y \in T : ~(<<y, x>> \in R) BY <1>1, WFMin
<1> QED BY <1>2, <1>3

LEMMA BoundedMaximum == ASSUME NEW k \in Nat, NEW S, S \subseteq 0..k, S # {} PROVE \E x \in S : \A y \in S : y <= x
<1> DEFINE T == { k - x : x \in S }
<1>1. T \subseteq Nat /\ T # {} OBVIOUS
<1>2. PICK t \in T : \A u \in T : t <= u BY <1>1, Least, Zenon
<1> QED BY <1>2

(* A function has a maximum on a finite set: the element with the fewest elements above it. *)
LEMMA Maximum ==
    ASSUME NEW S, IsFiniteSet(S), S # {}, NEW f, \A x \in S : f[x] \in Nat
    PROVE  \E x \in S : \A y \in S : f[y] <= f[x]
<1> DEFINE Above(x) == { y \in S : f[y] > f[x] }
           T == { Cardinality(Above(x)) : x \in S }
<1>1. \A x \in S : Above(x) \in SUBSET S OBVIOUS
<1>2. \A x, y \in S : f[y] > f[x] => Above(y) \in SUBSET Above(x) /\ y \in Above(x) \ Above(y) OBVIOUS
<1> HIDE DEF Above
<1>3. \A x \in S : IsFiniteSet(Above(x)) /\ Cardinality(Above(x)) \in Nat BY <1>1, FS_Subset, FS_CardinalityType
<1>4. T \subseteq Nat /\ T # {} BY <1>3
<1>5. \E k \in T : \A j \in T : k <= j BY <1>4, Least, Zenon
<1>6. PICK x \in S : \A y \in S : Cardinality(Above(x)) <= Cardinality(Above(y)) BY <1>5
<1>7. ASSUME NEW y \in S, f[y] > f[x] PROVE FALSE
  <2>1. Above(y) \in SUBSET Above(x) /\ Above(y) # Above(x) BY <1>2, <1>7
  <2>2. Cardinality(Above(y)) <= Cardinality(Above(x)) /\ Cardinality(Above(y)) # Cardinality(Above(x))
    BY <1>3, <2>1, FS_Subset
  <2> QED BY <1>3, <1>6, <2>2
<1> QED BY <1>7

LEMMA Overwriting ==
    \A k, v, f : /\ DOMAIN ((k :> v) @@ f) = {k} \cup DOMAIN f
                 /\ ((k :> v) @@ f)[k] = v
                 /\ \A j \in DOMAIN f : j # k => ((k :> v) @@ f)[j] = f[j]
BY DEF @@, :>

LEMMA Adding ==
    \A k, v, f : /\ DOMAIN (f @@ (k :> v)) = {k} \cup DOMAIN f
                 /\ k \notin DOMAIN f => (f @@ (k :> v))[k] = v
                 /\ \A j \in DOMAIN f : (f @@ (k :> v))[j] = f[j]
BY DEF @@, :>
=============================================================================
