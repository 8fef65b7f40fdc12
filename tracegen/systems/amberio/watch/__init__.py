"""The specs' actions in Python, so that every simulated run is checked, and not only those that TLC has time for.

The checker loads the traces, orders them, splits them by path, decodes their events and checks their causes, all by the
manifest. Only the replay differs: each module here mirrors one of spec/. They are written from the specs alone and
share no logic with the server, so that a bug cannot hide in both. An action returns the conjunct of the spec that is
false, or "". A test compares the result with TLC's.
"""
