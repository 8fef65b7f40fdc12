"""The identities that the cluster itself manages: users, groups, roles, policies, keys and sessions.

    records.py     the records of which an account consists
    account.py     a snapshot of an account, and changes to it
    store.py       the storage of each account in one register
    sessions.py    temporary credentials, which are not stored
    principals.py  the conversion of records and sessions to the evaluator's principals
    directory.py   the lookup of a request's credential, and the issuing of sessions

Spec: Access.tla.
"""
