"""Check a cluster after its shards have changed, a procedure has failed, or a clock was wrong."""

from __future__ import annotations

import argparse
import os
import sys

from sim.explorer.__main__ import add_run_options
from sim.explorer.forks import in_parallel
from sim.explorer.operating.exploration import SUITES, Explorer, parse_case, report


def main():
    parser = argparse.ArgumentParser(prog="make explore-operating", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", type=parse_case, help="run these cases instead of the suites")
    add("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")
    add_run_options(parser)
    options, failed = parser.parse_args(), 0

    def explore(cases):
        with Explorer() as explorer:
            for case in cases:
                yield case, explorer.findings(case, options.trace)

    with Explorer() as explorer:
        cases = options.cases or [
            case for name in options.suite or SUITES for case in explorer.cases(name, options.share)
        ]
    for count, (case, findings) in enumerate(in_parallel(explore, cases, options.jobs), start=1):
        if findings:
            failed += 1
            print(report(case, findings), flush=True)
        if count % 200 == 0:
            print(f"{count} of {len(cases)} cases so far, {failed} failed", file=sys.stderr)
    print(f"{len(cases)} cases, {failed} failed, {sum(os.times()[:4]):.0f} CPU seconds")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
