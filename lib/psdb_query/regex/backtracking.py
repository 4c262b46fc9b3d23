"""An upper bound on the backtracking of plain patterns, which then need no time limit.

A plain pattern repeats only single characters, and has no backreferences or lookaround. It uses
only syntax that `re` and `regex` interpret identically. Each unbounded repetition multiplies the
attempts at most by the length of the text, as does the search for a start. Each optional part or
alternative multiplies them by a constant.
"""

from __future__ import annotations

import re
from typing import Final

_PATTERN_LENGTH_MAX: Final = 200
_TEXT_LENGTH_MAX: Final = 100_000
_ATTEMPTS_MAX: Final = 1_000_000
_ATOM: Final = (
    r"[\w\s\-@:/,;=&%!<>'\"~`.]|\\[.^$*+?()\[\]{}|\\/\-dws]|\[\^?(?:\w-\w|[\w\s.@,;:/])+\]"
)
_TOKEN: Final = re.compile(
    rf"(?:{_ATOM})(?:(?P<unbounded>[*+]\??)|(?P<optional>\?))?|\((?:\?:)?|\)\??|[|^$]|\\b", re.ASCII
)
_WILDCARD: Final = ".*"


def _tokens(pattern: str, options: str) -> list[re.Match[str]] | None:
    """Split a pattern, or return None if it is not plain."""
    if len(pattern) > _PATTERN_LENGTH_MAX or not set(options).isdisjoint("msx"):
        return None
    tokens = list(_TOKEN.finditer(pattern))
    return tokens if sum(len(token[0]) for token in tokens) == len(pattern) else None


def longest_safe_text(pattern: str, options: str) -> int:
    """Return the length up to which any text is searched in a few milliseconds, or -1."""
    if (tokens := _tokens(pattern, options)) is None:
        return -1
    ways, branches = 1, [1]
    for token in tokens:
        if token[0].startswith("("):
            branches.append(1)
        elif token[0] == "|":
            branches[-1] += 1
        elif token[0].startswith(")"):
            if len(branches) == 1:
                return -1
            ways *= branches.pop() + (token[0] == ")?")
        elif token["optional"]:
            ways *= 2
    is_anchored = pattern.startswith("^") and branches == [1]
    degree = sum(token["unbounded"] is not None for token in tokens) + (not is_anchored)
    if (attempts := _ATTEMPTS_MAX // (ways * branches[0])) < 1:
        return -1
    return min(_TEXT_LENGTH_MAX, int(attempts ** (1 / max(degree, 1))))


def without_outer_wildcards(pattern: str, options: str) -> str:
    """Return a pattern that occurs in the same texts. SQL's `LIKE` is often spelled `.*text.*`."""
    if _WILDCARD not in pattern or (tokens := _tokens(pattern, options)) is None:
        return pattern
    start = len(_WILDCARD) * (tokens[0][0] == _WILDCARD)
    return pattern[start : len(pattern) - len(_WILDCARD) * (tokens[-1][0] == _WILDCARD)] or pattern
