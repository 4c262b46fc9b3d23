"""Run seeds of transactions on a replica set by hand, as `replica_replay` does its own.

PYTHONPATH=tests python -m sim.transaction_replay --seed 25 --log
"""

from __future__ import annotations

import sys

from sim import by_hand
from sim.replica_replay import row, totals_of
from sim.transaction_workload import TransactionScenario


def main(arguments: list[str]) -> int:
    """Run what the command line asks for; 1 when a seed failed."""
    return by_hand.main(
        arguments, about=__doc__, make=TransactionScenario, row=row, totals=totals_of, seconds=30.0
    )


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
