----------------------------- MODULE CatalogMC -----------------------------
(* Attempts 1 and 2 are a transaction and its retry.  The others commit to *)
(* table "a" alone; 4 is the retry of 3.                                   *)
EXTENDS Catalog

MCKeyOf(a) == (a + 1) \div 2

MCTablesOf(k) == IF k = 1 THEN Table ELSE {"a"}
=============================================================================
