"""The concurrent clients that put load on Amberio during a scenario, and record its history.

`mix.py` chooses their operations, and `client.py` executes them through `native.py` or `s3.py`. `final.py` has the
reads and writes that follow the load.
"""
