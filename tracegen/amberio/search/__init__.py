"""Work that takes many simulated runs: trying seeds and mutants, and shrinking failures."""
