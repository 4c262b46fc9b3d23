"""Questions to the parser of QuickJS. Nothing here runs the text that it is given."""

from __future__ import annotations

import json
import re
from functools import cache
from typing import Any, Final, NamedTuple

import quickjs

_CHECK: Final = """((evaluate, parse) => (json) => {
  try {
    evaluate("throw null;" + parse(json));
  } catch (error) {
    return error && `${error.message}\\n${error.stack}`;
  }
})(eval, JSON.parse)"""
"""The whole text is compiled before its first statement ends it."""
_ENDS: Final = ("*/`", "} =", "] =")
"""They end what QuickJS reports at its start: a comment, a template or a destructuring pattern."""


class Problem(NamedTuple):
    message: str
    line: int


@cache
def _checker() -> Any:
    return quickjs.Context().eval(_CHECK)


def problem_in(code: str) -> Problem | None:
    """Return the first syntax error of a script, if any."""
    if (report := _checker()(json.dumps(code))) is None:
        return None
    line = re.search(r"<input>:(\d+)", report)
    return Problem(report.partition("\n")[0], int(line[1]) if line else 1)


def is_valid(code: str) -> bool:
    return problem_in(code) is None


def is_expression(code: str) -> bool:
    return is_valid(f"({code}\n)")


def is_unfinished(code: str) -> bool:
    """Return whether a script is invalid only because it ends too early."""
    problem = problem_in(f"{code}\n")
    # An error within the text stays the same whatever follows.
    return problem is not None and any(problem != problem_in(f"{code}\n\n{end}") for end in _ENDS)
