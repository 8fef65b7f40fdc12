"""The node's protocol rules as pure functions, without I/O, clocks or randomness (spec/register/Register.tla)."""
