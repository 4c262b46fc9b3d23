"""`psdb status`."""

from __future__ import annotations

import argparse
import json
import re
import time
from typing import Final

from psdb.client import target_flags
from psdb.status.rendering import render
from psdb.status.report import has_primaries, try_collect
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_line

_CLEAR: Final = "\x1b[H\x1b[2J"
_WATCH_SECONDS: Final = 2.0
_DURATION: Final = re.compile(r"[\d.,]+(?:ms|s|m|h)|\d+,\d+|-[\d.]+|")


def declare(flags: Flags) -> None:
    text = "address of a router or replica set member; multiple addresses are all asked at once"
    flags.add("address HOST:PORT[,…]|URI", text, nargs="?")
    flags.add("--json", "print one line of JSON")
    flags.add("--check", "exit with 0 only if every set can commit a write")
    text = "refresh at this interval until interrupted (default: %(const)g)"
    flags.add("--watch SECONDS", text, nargs="?", const=_WATCH_SECONDS)
    target_flags.declare(flags)


def run(options: argparse.Namespace) -> int:
    """Return 1 if no server responds, or if a set has no primary or fails the check."""
    address, seconds = _address_and_interval(options)
    target = target_flags.target_of(options, address)
    while True:
        status = try_collect(target, check=options.check)
        if status is not None:
            clear = _CLEAR if seconds is not None and not options.json else ""
            print_line(clear + (json.dumps(status) if options.json else render(status)))
        if seconds is None:
            is_well = status and (status["writable"] if options.check else has_primaries(status))
            return int(not is_well)
        try:
            time.sleep(seconds)
        except KeyboardInterrupt:
            return 0


def _address_and_interval(options: argparse.Namespace) -> tuple[str | None, float | None]:
    """Separate the two, because argparse gives `--watch` an address that follows it."""
    try:
        return options.address, None if options.watch is None else types.seconds(options.watch)
    except argparse.ArgumentTypeError:
        if options.address is not None or _DURATION.fullmatch(options.watch):
            raise UsageError(f"argument --watch: expected seconds, not '{options.watch}'") from None
        return options.watch, _WATCH_SECONDS
