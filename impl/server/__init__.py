"""The server program, `python -m impl.server`.

server.py and services.py assemble a server from the other packages, and main.py runs it on a real machine.
"""
