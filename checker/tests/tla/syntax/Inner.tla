---- MODULE Inner ----
LOCAL INSTANCE Naturals
CONSTANT K, F(_)
VARIABLE v
LOCAL Hid == v + K
Get(a) == F(v) + a
Use == Hid
Two == Get(1)
a %% b == v
====
