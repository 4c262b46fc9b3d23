"""Index specifications that the simulated operations share."""

from __future__ import annotations

TTL = {"key": {"t": 1}, "name": "t_1", "expireAfterSeconds": 100}
UNIQUE = {"key": {"k": 1, "u": 1}, "name": "u", "unique": True}
