"""The outbox of an object: its changes that targets have yet to get. Spec: Outbox.tla.

An object and its outbox are two registers, which no write changes together. So a change is announced in the outbox
before it is made, and confirmed there afterwards. If its node dies in between, the recent writes in the object's head
show anybody else whether it happened.
"""
