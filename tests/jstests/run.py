"""Runs suites of MongoDB's JavaScript tests on PSDB, and fails on a gap without a reason."""

from __future__ import annotations

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import zlib
from pathlib import Path

from jstests.execution import Runner
from jstests.gaps import REASONS, Comparison, inherited_reasons, read_reasons
from jstests.suites import load_suite
from support.mongodb import find_mongod
from support.sources import ROOT

_SHELL_VERSION = "5.0"
"""The last release of MongoDB that includes the legacy shell."""
_ISOLATED = "PSDB_JSTESTS_ISOLATED"


def parse_arguments() -> argparse.Namespace:
    def absolute(text: str) -> Path:
        return Path(text).absolute()

    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("suites", nargs="*", help="default: every suite that has a file of reasons")
    add("--root", type=absolute, required=True, help="the directory with jstests and buildscripts")
    add("--shell", type=absolute, help="the legacy mongo shell")
    add("--mongod", type=absolute, help="the mongod of MongoDB 8.3, with mongos beside it")
    add("--out", type=absolute, default=ROOT / ".cache/jstests", help="for results and logs")
    add("--resume", action="store_true", help="skip the tests that passed or failed")
    add("--only", default="", help="a regular expression for the tests' paths")
    add("--part", default="0/1", metavar="K/N", help="a fixed sample of one Nth")
    add("--timeout", type=float, default=120, help="seconds for each test")
    return parser.parse_args()


def restart_isolated(args: argparse.Namespace) -> None:
    """Restart in a network with only loopback, because tests name hosts and bind to any address.

    Missing programs are installed first, while the network is still reachable.
    """
    mongod, shell = args.mongod or find_mongod(), args.shell
    if shell is None and (legacy := find_mongod(_SHELL_VERSION)):
        shell = legacy.with_name("mongo")
    if not (mongod and shell):
        sys.exit("Install micromamba, or name MongoDB's programs with --mongod and --shell.")
    prepare = 'ip link set lo up; hostname localhost; exec "$@"'
    command = ["unshare", "--net", "--uts", "sh", "-ec", prepare, "sh", *sys.orig_argv]
    command += [f"--mongod={mongod}", f"--shell={shell}"]
    os.execvpe("unshare", command, {**os.environ, _ISOLATED: "1"})


def compare(name: str, ours: Runner, theirs: Runner, args: argparse.Namespace) -> Comparison:
    """Run a suite on PSDB, and then its failed tests on MongoDB."""
    reasons = read_reasons(REASONS / f"{name}.txt")
    suite = load_suite(args.root, name)
    part, parts = map(int, args.part.split("/"))
    scripts = [
        script
        for script in suite.scripts
        if zlib.crc32(script.path.encode()) % parts == part and re.search(args.only, script.path)
    ]
    if not scripts:
        sys.exit(f"No test of the suite {name} is selected.")
    passed = ours.run(suite, scripts, resume=args.resume)["passed"]
    failed = [script for script in scripts if script.path not in passed]
    reference = theirs.run(suite, failed, resume=args.resume)
    # An inherited reason is not obsolete if its test passes here, since a test can skip a cluster.
    inherited = {test: kind for test, kind in inherited_reasons(name).items() if test not in passed}
    reasons = inherited | reasons
    return Comparison(len(scripts), passed, reference["passed"], reasons, reference["timeout"])


def main() -> int:
    args = parse_arguments()
    if _ISOLATED not in os.environ:
        restart_isolated(args)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the servers are stopped
    unexplained = []
    with tempfile.TemporaryDirectory(prefix="jstests-") as launchers:
        link = [Path(sys.executable).with_name("psdb"), "link", launchers]
        subprocess.run(link, check=True, stdout=subprocess.DEVNULL)
        ours = Runner(Path(launchers), args.out / "psdb", args.shell, args.timeout)
        theirs = Runner(args.mongod.parent, args.out / "mongodb", args.shell, args.timeout)
        for name in args.suites or sorted(path.stem for path in REASONS.glob("*.txt")):
            comparison = compare(name, ours, theirs, args)
            print(f"{name}: {comparison.report()}", flush=True)
            unexplained += comparison.unexplained
    print(f"The logs are in {args.out}.")
    return 1 if unexplained else 0


if __name__ == "__main__":
    sys.exit(main())
