"""The script behind `make proof`, which has TLAPS check the proofs in `spec` (docs/internals/proof.md)."""
