"""Declaring and parsing the arguments of a command, with argparse."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Sequence
from typing import Any, Final, NoReturn

from psdb.paths import with_home_expanded
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS
from psdb_base import libraries

_FLAG: Final = re.compile(r"--\w[\w-]*")


def refuse(message: str) -> NoReturn:
    """Exit as mongod does after an invalid command line: with one line and no usage text."""
    sys.stderr.write(f"Error parsing command line: {message}\n")
    sys.exit(EXIT_BAD_OPTIONS)


class Flags:
    """Declares the arguments of a parser, or of one of its groups."""

    def __init__(self, container: Any) -> None:
        self.container = container

    def add(
        self, spelling: str, text: str = "", *, repeats: bool = False, **settings: Any
    ) -> argparse.Action:
        """Declare an argument by its names and its value, as in `-o --out FILE` or `file FILE`.

        A flag without a value is a switch. An argument without a `text` is hidden from the help.
        """
        names = spelling.split()
        if len(names) > 1 and not names[-1].startswith("-"):
            settings["metavar"] = names.pop()
        elif names[0].startswith("-") and "choices" not in settings:
            settings.setdefault("action", "store_true")
        if repeats:
            settings |= {"action": "append", "default": []}
            text += "; may be repeated"
        added: argparse.Action = self.container.add_argument(
            *names, help=text or argparse.SUPPRESS, **settings
        )
        return added

    def section(self, title: str, description: str | None = None) -> Flags:
        return Flags(self.container.add_argument_group(title, description))

    def exclusive(self, *, required: bool = False) -> Flags:
        return Flags(self.container.add_mutually_exclusive_group(required=required))


class Parser(argparse.ArgumentParser):
    """Takes no abbreviations, because a later flag could make a script's spelling ambiguous."""

    _arguments: Sequence[str] = ()

    def __init__(self, **settings: Any) -> None:
        super().__init__(allow_abbrev=False, **settings)

    @property
    def actions(self) -> list[argparse.Action]:
        return self._actions

    def parse_known(self, arguments: Sequence[str]) -> tuple[argparse.Namespace, list[str]]:
        """Return the options, with `~` expanded in their paths, and the unknown arguments."""
        self._arguments = arguments
        options, rest = self.parse_known_intermixed_args(arguments)
        for action in self._actions:
            if action.metavar in ("BACKUP", "DIR", "FILE"):
                match getattr(options, action.dest, None):
                    case str(path):
                        setattr(options, action.dest, with_home_expanded(path))
                    case list(paths):
                        setattr(options, action.dest, list(map(with_home_expanded, paths)))
        return options, rest

    def refuse_unknown(self, arguments: Sequence[str]) -> NoReturn:
        nearest = self._nearest_flag(arguments[0].partition("=")[0])
        suggestion = f"; did you mean {nearest}?" if nearest else ""
        refuse(f"unrecognized arguments: {' '.join(arguments)}{suggestion}")

    def error(self, message: str) -> NoReturn:
        # argparse reports a missing argument first, even if a misspelled flag is the cause.
        if "required" in message:
            flags = [text.partition("=")[0] for text in self._arguments if text.startswith("--")]
            for flag in flags:
                if (nearest := self._nearest_flag(flag)) in _FLAG.findall(message):
                    refuse(f"{message}; did you mean {nearest} instead of {flag}?")
        refuse(message)

    def _nearest_flag(self, flag: str) -> str | None:
        """Return the documented flag that an unknown one resembles most, if any."""
        known = {name.lower(): name for name in _FLAG.findall(self.format_help())}
        nearest = libraries.difflib.get_close_matches(flag.lower(), known, n=1, cutoff=0.75)
        return known[nearest[0]] if nearest and known[nearest[0]] != flag else None
