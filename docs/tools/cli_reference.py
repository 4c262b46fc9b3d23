"""The command-line reference, generated from the argument parser of `psdb`."""

from __future__ import annotations

import argparse
from collections.abc import Iterable
from typing import Final

from psdb.cli.program import build_parser

# argparse has no public interface for listing the arguments of a parser.
# ruff: noqa: SLF001

HEAD: Final = """# Command line

`make docs` generates this page from the argument parser. `psdb COMMAND --help` has the same text.
Every command that is not a server also takes `-v` or `--verbose`, which prints all warnings, and
the traceback of an error.
"""
VERBOSE: Final = ("`-v, --verbose`", "print all warnings, and a traceback for an error")
SERVERS: Final = ("up", "router", "shardsvr", "configsvr")
CLIENTS: Final = ("status", "undo", "backup", "export", "import")
SHARED_SECTIONS: Final = {
    "Server options": SERVERS,
    "Storage options": ("up", "shardsvr", "configsvr"),
    "Connection options": ("initiate", *CLIENTS),
    "Address options": CLIENTS,
    "Transfer options": ("export", "import"),
}
"""Options that all commands of a group have in common are listed once, under these headings."""

Row = tuple[str, str]


def page() -> str:
    parser = build_parser()
    (commands,) = (a for a in parser._actions if isinstance(a, argparse._SubParsersAction))
    summaries = {choice.dest: _cell(choice.help or "") for choice in commands._choices_actions}
    rows = {
        name: [row for row in _rows(commands.choices[name]) if row != VERBOSE] for name in summaries
    }

    shared: dict[str, list[Row]] = {}
    links: dict[str, list[str]] = {name: [] for name in rows}
    for title, group in SHARED_SECTIONS.items():
        common = [row for row in rows[group[0]] if all(row in rows[name] for name in group)]
        shared[title] = common
        for name, own in rows.items():
            if common and all(row in own for row in common):
                rows[name] = [row for row in own if row not in common]
                links[name].append(f"[{title.lower()}](#{title.lower().replace(' ', '-')})")

    parts = [HEAD, ", ".join(f"[`{name}`](#psdb-{name})" for name in summaries) + "\n"]
    for name, summary in summaries.items():
        parts += [f"## psdb {name}\n", f"{summary[0].upper()}{summary[1:].rstrip('.')}.\n"]
        if rows[name]:
            parts.append(_table("Argument", rows[name]))
        if links[name]:
            listed = " and ".join(", ".join(links[name]).rsplit(", ", 1))
            parts.append(f"It also takes the {listed}.\n")
    for title, common in shared.items():
        parts += [f"## {title}\n", _table("Argument", common)]
    return "\n".join(parts)


def _rows(parser: argparse.ArgumentParser) -> list[Row]:
    """Return the syntax and help text of each visible argument."""
    formatter = parser._get_formatter()
    rows = []
    for action in parser._actions:
        if action.help == argparse.SUPPRESS or isinstance(action, argparse._HelpAction):
            continue
        value = formatter._format_args(action, action.dest.upper()) if action.nargs != 0 else ""
        syntax = f"{', '.join(action.option_strings)} {value}".strip().replace("|", " or ")
        rows.append((f"`{syntax}`", _cell(formatter._expand_help(action)) if action.help else ""))
    return rows


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|").replace("<", "&lt;").replace("*", "\\*")


def _table(heading: str, rows: Iterable[Row]) -> str:
    body = "".join(f"| {name} | {text} |\n" for name, text in rows)
    return f"| {heading} | Description |\n|---|---|\n{body}"
