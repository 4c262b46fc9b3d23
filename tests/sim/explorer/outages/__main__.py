"""Check that a part of a cluster that is down stops only the requests that need it."""

from __future__ import annotations

import argparse
import os
import sys

from sim.explorer.__main__ import add_run_options
from sim.explorer.exploration import by_opening
from sim.explorer.forks import in_parallel
from sim.explorer.outages.exploration import SUITES, Explorer, groups_of, parse_case, report


def main():
    parser = argparse.ArgumentParser(prog="make explore-outages", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", type=parse_case, help="run these cases instead of the suites")
    add("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")
    add("--seed", type=int, default=0, help="vary the choices that the suites leave open")
    add_run_options(parser)
    options, count, failed = parser.parse_args(), 0, 0

    def explore(groups):
        with Explorer() as explorer:
            for group in groups:
                yield from explorer.explore(group, options.trace)

    groups = by_opening(options.cases) or [
        group
        for suite in options.suite or SUITES
        for group in groups_of(suite, options.seed, options.share)
    ]
    for case, finding in in_parallel(explore, groups, options.jobs):
        count += 1
        if finding:
            failed += 1
            print(report(case, finding), flush=True)
    print(f"{count} cases, {failed} failed, {sum(os.times()[:4]):.0f} CPU seconds")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
