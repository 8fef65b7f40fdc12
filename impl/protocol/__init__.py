"""The pure core: the node's decisions, without I/O, clock or randomness. Mirrors spec/register/Register.tla."""
