"""Authentication benchmark: the cost of a login, and request latency with and without `--auth`.

    .venv/bin/python bench/logins.py

Writes `bench/results/logins.json`.
"""

from __future__ import annotations

import json
import sys
import tempfile
from pathlib import Path
from typing import Any

from pymongo import MongoClient

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from against import ratio_of  # noqa: E402
from sides import Side, timed  # noqa: E402

from support.servers import Server  # noqa: E402

LOGINS = 100
ROUNDS = 150
USER = {"username": "ada", "password": "of the bench"}


def login_ms(server: Server) -> float:
    """Return the server's CPU milliseconds per client that connects, authenticates and pings."""
    assert server.process is not None
    used = Path(f"/proc/{server.process.pid}/schedstat")
    before = int(used.read_text().split()[0])
    for _ in range(LOGINS):
        with MongoClient(server.uri, **USER) as client:
            client.admin.command("ping")
    return (int(used.read_text().split()[0]) - before) / LOGINS / 1e6


def main() -> None:
    with (
        tempfile.TemporaryDirectory() as directory,
        Server.up(Path(directory, "open")) as plain,
        Server.up(Path(directory, "closed"), "--auth") as closed,
    ):
        with MongoClient(closed.uri) as first:
            first.admin.command("createUser", "ada", pwd=USER["password"], roles=["root"])
        found: dict[str, Any] = {"login_ms": round(login_ms(closed), 1), "ratios": {}}
        sides = Side(plain.port), Side(closed.port, **USER)
        for side in sides:
            side.fill()
        for name in ("ping", "find_one", "insert_one"):
            rounds = [[timed(getattr(side, name), 50) for side in sides] for _ in range(ROUNDS)]
            ratio = ratio_of(*map(list, zip(*rounds, strict=True)))
            found["ratios"][name] = [round(value, 2) for value in ratio]
    (Path(__file__).parent / "results/logins.json").write_text(json.dumps(found, indent=1) + "\n")
    print(found)


if __name__ == "__main__":
    main()
