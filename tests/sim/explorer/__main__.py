"""Run requests against changes of placement, and compare them with one unsharded member."""

from __future__ import annotations

import argparse
import os
import sys
from fnmatch import fnmatchcase
from pathlib import Path

from sim.explorer.cases import SERIES, WHOLE, Case, Share
from sim.explorer.exploration import Explorer, by_opening, report
from sim.explorer.forks import in_parallel
from sim.explorer.suites import DIMENSIONS, SUITES


def parse_case(name):
    try:
        case = Case(*name.split("/"))
        is_known = all(
            value in values
            for field, values in DIMENSIONS.items()
            for value in getattr(case, field).split("+")
        )
        if is_known and case.is_valid and (case.message.isdigit() or case.message in SERIES):
            return case
    except TypeError, KeyError:
        pass
    raise argparse.ArgumentTypeError(f"{name} is not a possible {'/'.join(Case._fields)}")


def parse_share(text):
    number, parts = map(int, text.split("/"))
    if not 1 <= number <= parts:
        raise argparse.ArgumentTypeError("K must be between 1 and N")
    return Share(number, parts)


def parse_jobs(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError("at least one process is needed")
    return int(text)


def add_run_options(parser):
    add = parser.add_argument
    add("--share", type=parse_share, default=WHOLE, metavar="K/N", help="run part K of N")
    add("--jobs", type=parse_jobs, default=os.cpu_count(), help="the number of parallel processes")
    add("--trace", action="store_true", help="print every message")


def make_parser():
    parser = argparse.ArgumentParser(prog="make explore", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", type=parse_case, help="run these cases instead of the suites")
    add("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")
    for name, values in DIMENSIONS.items():
        add(f"--{name}", metavar="GLOB,...", default="*", help=f"select among {', '.join(values)}")
    add("--seed", type=int, default=0, help="vary the choices that the suites leave open")
    add(
        "--findings",
        type=Path,
        default=Path(".cache/explorer.tsv"),
        help="where a run of suites lists its failed cases (default: %(default)s)",
    )
    add("--failed", action="store_true", help="run only the cases in that list")
    add_run_options(parser)
    return parser


def select(options):
    if options.cases:
        cases = options.cases
    elif options.failed:
        lines = options.findings.read_text().splitlines() if options.findings.exists() else []
        cases = [parse_case(line.partition("\t")[0]) for line in lines]
    else:
        cases = [case for name in options.suite or SUITES for case in SUITES[name](options.seed)]
    for name in DIMENSIONS:
        globs = getattr(options, name).split(",")
        cases = [
            case for case in cases if any(fnmatchcase(getattr(case, name), glob) for glob in globs)
        ]
    return cases


def explore_in_parallel(cases, jobs, share, is_traced):
    def explore(groups):
        with Explorer() as explorer:
            for group in groups:
                yield from explorer.explore(group, share, is_traced)

    return in_parallel(explore, by_opening(cases), jobs)


def main():
    parser = make_parser()
    options = parser.parse_args()
    if not (cases := select(options)):
        parser.error("no case is selected")
    findings, count = {}, 0
    path = Path(os.devnull) if options.cases or options.failed else options.findings
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        for case, finding in explore_in_parallel(cases, options.jobs, options.share, options.trace):
            count += 1
            if finding:
                findings[case] = finding
                print(
                    case,
                    finding.symptom,
                    " ".join(finding.detail.split()),
                    sep="\t",
                    file=file,
                    flush=True,
                )
            if count % 1000 == 0:
                print(f"{count} cases so far, {len(findings)} failed", file=sys.stderr)
    if findings:
        print(report(findings))
    print(f"{count} cases, {len(findings)} failed, {sum(os.times()[:4]):.0f} CPU seconds")
    return bool(findings)


if __name__ == "__main__":
    sys.exit(main())
