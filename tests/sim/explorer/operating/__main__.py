"""Check a cluster after its shards have changed, a procedure has failed, or a clock was wrong."""

from __future__ import annotations

import argparse
import os
import sys

from sim.explorer.__main__ import parse_share
from sim.explorer.cases import WHOLE
from sim.explorer.operating.exploration import SUITES, Explorer, parse_case, report


def main():
    parser = argparse.ArgumentParser(prog="make explore-operating", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", type=parse_case, help="run these cases instead of the suites")
    add("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")
    add("--share", type=parse_share, default=WHOLE, metavar="K/N", help="run part K of N")
    add("--trace", action="store_true", help="print every message")
    options, count, failed = parser.parse_args(), 0, 0
    with Explorer() as explorer:
        suites = (explorer.cases(name, options.share) for name in options.suite or SUITES)
        for case in options.cases or (case for suite in suites for case in suite):
            count += 1
            if findings := explorer.findings(case, options.trace):
                failed += 1
                print(report(case, findings), flush=True)
    print(f"{count} cases, {failed} failed, {sum(os.times()[:4]):.0f} CPU seconds")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
