"""Run recorded cases and show how PSDB's answers differ.

PYTHONPATH=tests python -m integration.behaviour.run [--only REGEX] [--show N] [--router]
    [--write-known]
"""

from __future__ import annotations

import argparse
import collections
import sys

from integration.behaviour import known, suite


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="cases whose id matches")
    parser.add_argument("--show", type=int, default=0, metavar="N", help="differences to show")
    parser.add_argument("--router", action="store_true", help="send the sample to a router")
    parser.add_argument("--later", action="store_true", help="with features that may be missing")
    parser.add_argument(
        "--write-known", action="store_true", help="rewrite the known differences of these cases"
    )
    options = parser.parse_args()
    cases = suite.directory()
    if cases is None:
        sys.exit("the recorded cases are not here")
    target = "@router " if options.router else ""
    results = suite.run(cases, target, options.only, later=options.later)
    wrong = {case: what for case, what in results.items() if what}
    reasons = known.load()
    if options.write_known:
        write(results, reasons)
    news = {case: what for case, what in wrong.items() if case not in reasons}
    for file, count in collections.Counter(case.rpartition("/")[0] for case in news).items():
        print(f"{count:5}  {file}")
    for case, what in list(news.items())[: options.show]:
        print(f"\n{case}\n    {what[:1000]}")
    print(f"{len(wrong)} of {len(results)} differ, {len(news)} of them are not on the list")
    return 1 if news else 0


def write(results: suite.Results, reasons: known.Known) -> None:
    """Bring the list up to date with the cases that were run; reasons are kept."""
    for case, wrong in results.items():
        if not wrong:
            reasons.pop(case, None)
        elif reasons.get(case, known.NEW).startswith(known.NEW):
            reasons[case] = known.summarize(wrong)
    known.save(reasons)


if __name__ == "__main__":
    sys.exit(main())
