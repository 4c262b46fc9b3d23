"""Records MongoDB's transcripts: `python -m integration.histories.record TOPOLOGY PORT [NAME …]`.

The server on the local port is a one-member replica set (`member`), or the router of two shards
with the balancer stopped (`cluster`).
"""

from __future__ import annotations

import json
import sys

from integration.histories import harness, streams, transactions  # noqa: F401 -- they register


def main(topology: str, port: str, *names: str) -> None:
    transcripts = harness.recorded()
    for key in harness.HISTORIES:
        kind, _, name = key.partition("/")
        if kind == topology and (name in names or not names):
            transcripts[key] = harness.transcript_of(key, int(port))
    current = {key: transcripts[key] for key in sorted(transcripts) if key in harness.HISTORIES}
    harness.ANSWERS.write_text(json.dumps(current, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
