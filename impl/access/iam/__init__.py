"""The identities that the cluster itself keeps: users, groups, roles, policies, keys, sessions. Spec: Access.tla.

records.py     what an account consists of
account.py     an account at one moment, and a draft of the next
store.py       one register for each account
sessions.py    temporary credentials, which are not stored
principals.py  from records and sessions to what the evaluator needs
directory.py   looks up the credential of a request, and issues sessions
"""
