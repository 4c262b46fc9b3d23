"""`psdb sync`: live migration between any two MongoDB-compatible deployments.

Two rules make the copy exact without transactions. The initial copy only inserts missing documents.
Change events are never replayed; instead, the current version of each changed document or
definition is fetched from the source. Every step is therefore idempotent, and the latest state
wins.

`command` is the entry point and `runner` the main loop. `transfer` writes to the target, `follower`
reads the source's change stream, `cutover` implements `commit`, and `verification` compares both
sides.
"""
