---- MODULE FiniteSetTheorems ----
\* Stands in for the proof system's module: the names that proofs cite, which TLC never evaluates.
\* A library that has the module takes precedence.
EXTENDS FiniteSets, Integers, Sequences
FS_AddElement == TRUE
FS_Bijection == TRUE
FS_BoundedSetOfNaturals == TRUE
FS_CardinalityType == TRUE
FS_CountingElements == TRUE
FS_Difference == TRUE
FS_EmptySet == TRUE
FS_Image == TRUE
FS_Induction == TRUE
FS_Injection == TRUE
FS_Intersection == TRUE
FS_Interval == TRUE
FS_MajoritiesIntersect == TRUE
FS_PigeonHole == TRUE
FS_Product == TRUE
FS_RemoveElement == TRUE
FS_Singleton == TRUE
FS_SUBSET == TRUE
FS_Subset == TRUE
FS_Surjection == TRUE
FS_UNION == TRUE
FS_Union == TRUE
FS_WFInduction == TRUE
====
