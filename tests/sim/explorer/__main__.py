"""Run requests against changes of placement, and compare them with one unsharded member."""

from __future__ import annotations

import argparse
import multiprocessing
import os
import sys
from fnmatch import fnmatchcase
from multiprocessing.connection import wait
from pathlib import Path

from sim.explorer.cases import SERIES, WHOLE, Case, Share
from sim.explorer.exploration import Explorer, by_opening, report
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
    except (TypeError, KeyError):
        pass
    raise argparse.ArgumentTypeError(f"{name} is not a possible {'/'.join(Case._fields)}")


def parse_share(text):
    number, parts = map(int, text.split("/"))
    if not 1 <= number <= parts:
        raise argparse.ArgumentTypeError("K must be between 1 and N")
    return Share(number, parts)


def make_parser():
    parser = argparse.ArgumentParser(prog="make explore", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", type=parse_case, help="run these cases instead of the suites")
    add("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")
    for name, values in DIMENSIONS.items():
        add(f"--{name}", metavar="GLOB,...", default="*", help=f"select among {', '.join(values)}")
    add("--seed", type=int, default=0, help="vary the choices that the suites leave open")
    add("--share", type=parse_share, default=WHOLE, metavar="K/N", help="run part K of N")
    add("--jobs", type=int, default=os.cpu_count(), help="the number of parallel processes")
    add(
        "--findings",
        type=Path,
        default=Path(".cache/explorer.tsv"),
        help="where a run of suites lists its failed cases (default: %(default)s)",
    )
    add("--failed", action="store_true", help="run only the cases in that list")
    add("--trace", action="store_true", help="print every message")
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
    def work(groups, pipe):
        with Explorer() as explorer:
            for group in groups:
                pipe.send(list(explorer.explore(group, share, is_traced)))
        pipe.send(None)

    context, groups, workers = multiprocessing.get_context("fork"), by_opening(cases), {}
    for number in range(min(jobs, len(groups))):
        near, far = context.Pipe()
        workers[near] = context.Process(target=work, args=(groups[number::jobs], far), daemon=True)
        workers[near].start()
        far.close()
    while workers:
        for pipe in wait(list(workers)):
            if (verdicts := pipe.recv()) is None:
                workers.pop(pipe).join()
            else:
                yield from verdicts


def main():
    parser = make_parser()
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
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
