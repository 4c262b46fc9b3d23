"""Run seeds of transactions over shards by hand; options and output are those of `sharded_replay`.

PYTHONPATH=tests python -m sim.sharded_transaction_replay --seed 25 --log
"""

from __future__ import annotations

import sys

from sim import by_hand
from sim.ambushed_commits import AmbushedCommits
from sim.sharded import SECONDS
from sim.sharded_replay import row, totals_of


def main(arguments: list[str]) -> int:
    """Run what the command line asks for; 1 when a seed failed."""
    return by_hand.main(
        arguments, about=__doc__, make=AmbushedCommits, row=row, totals=totals_of, seconds=SECONDS
    )


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
