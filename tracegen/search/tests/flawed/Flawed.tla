---- MODULE Flawed ----
VARIABLE last
Init == last = "none"
Recover(good) == good /\ last' = "recover"
Serve(good) == good /\ last' = "serve"
Compact == last' = "compact"
Next == Compact \/ \E good \in BOOLEAN : Recover(good) \/ Serve(good)
====
