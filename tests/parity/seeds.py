"""The command line of the testers that run numbered seeds and need no MongoDB."""

from __future__ import annotations

import argparse
import itertools
import time


def run_seeds(description, arguments, run):
    """Return whether any seed fails. `run(seed)` returns a count of cases and the differences."""
    parser = argparse.ArgumentParser(description=description.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0, help="first seed (default: 0)")
    parser.add_argument("--count", type=int, default=26, help="number of seeds (default: 26)")
    parser.add_argument("--seconds", type=float, help="run for this time instead")
    options = parser.parse_args(arguments)
    started, cases, failed = time.monotonic(), 0, 0
    for number, seed in enumerate(itertools.count(options.first), 1):
        count, differences = run(seed)
        cases, failed = cases + count, failed + len(differences)
        for difference in differences:
            print(f"seed {seed}: {difference}", flush=True)
        elapsed = time.monotonic() - started
        if number >= options.count if options.seconds is None else elapsed >= options.seconds:
            break
    print(f"{number} seeds, {cases} cases and {failed} differences in {elapsed:.0f} s")
    return failed > 0
