"""`psdb compat`: replays MongoDB's recorded answers against any server, and scores it by area.

The differential tester in `tests/parity` generates the cases and records the answers. It shares
the case model, the runner and the comparison with this package.
"""
