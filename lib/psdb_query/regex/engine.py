"""Regular expressions with MongoDB's syntax (PCRE) and a hard limit on time.

Three engines, the cheapest that is safe: `str.find` for literal text; Python's `re` for plain
patterns with at most one repetition on texts that are not long (its cost is then bounded); the
`regex` package, which can be stopped, for everything else. `psdb_query.regex.syntax` translates
PCRE for both.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, Protocol, TypeAlias, cast

from psdb_base.errors import MongoError
from psdb_query.regex.syntax import expansion, literal_text, prefix_text, repetitions, translate
from psdb_query.steps import spend

TIME_LIMIT_SECONDS: Final = 0.05
"""How long one match may take on a short text; the loop stands still for as long."""
TIME_LIMIT_MORE_SECONDS: Final = 1e-7
"""Added for each character of the text, up to the longest limit."""
TIME_LIMIT_LONGEST_SECONDS: Final = 0.2
PATTERN_BYTES_MAX: Final = 32_764
_LIMITED_STEPS: Final = 1000
_SHORT_PATTERN: Final = 200
_SHORT_TEXTS: Final = (100_000, 1_000)
"""Longest text for the quick engine by the number of repetitions in a plain pattern."""
_OPTIONS: Final = frozenset("imsux")
_CACHED_PATTERNS: Final = 512
_CACHED_LARGE_PATTERNS: Final = 4
_SMALL_PARTS: Final = 1000
_PART_STEPS: Final = 4
"""Steps that one part of a pattern counts for: compiling takes time and some 300 bytes."""


class Match(Protocol):
    """The part of `re.Match` that callers use."""

    def start(self, group: int = 0, /) -> int:
        """Index in code points where the group begins, -1 if it took no part."""
        ...

    def end(self, group: int = 0, /) -> int:
        """Index in code points behind the group."""
        ...

    def group(self, group: int = 0, /) -> Any:
        """Text of the group, None if it took no part."""
        ...

    def groups(self) -> tuple[Any, ...]:
        """Texts of all groups."""
        ...


Search: TypeAlias = Callable[[str, int], Match | None]
"""Finds the first match in a text at or after an index."""


class CompiledRegex:
    """One pattern with its options, compiled.

    Args:
        pattern: The pattern in PCRE's syntax.
        options: Letters of `imsux`.

    Raises MongoError 51091 (invalid pattern) or 51108 (invalid option).

    """

    __slots__ = (
        "_find",
        "is_bounded",
        "literal",
        "options",
        "pattern",
        "prefix",
        "prefix_is_all",
        "test",
    )

    def __init__(self, pattern: str, options: str) -> None:
        self.pattern = pattern
        self.options = options
        self.prefix, self.prefix_is_all = prefix_text(pattern, options)
        """What every matching text begins with, and whether each such text matches."""
        self.literal = literal = literal_text(pattern, options)
        """The text that it stands for, where it has no operator."""
        self.is_bounded = literal is not None or repetitions(pattern, options) in (0, 1)
        """Cheap on every text of ordinary length; others may take up to the time limit."""
        search = _compile_find(pattern, options, literal)
        self._find = _beside_turkish(search) if "i" in options and literal is None else search
        self.test: Callable[[str], bool] = self._tester(literal, search)
        """Tell whether the pattern is found in a text."""

    def search(self, text: str, start: int = 0) -> Match | None:
        """Find the first match at or after `start` (code points).

        Raises MongoError 51156, as MongoDB does at its match limit, when it takes too long.
        """
        return self._find(text, start)

    def _tester(self, literal: str | None, search: Search) -> Callable[[str], bool]:
        if literal is not None:
            return lambda text: literal in text
        if self.prefix and self.prefix_is_all:
            prefix = self.prefix
            return lambda text: text.startswith(prefix)
        find = self._find
        if find is search:
            return lambda text: find(text, 0) is not None
        return lambda text: (search if text.isascii() else find)(text, 0) is not None


def compile_regex(pattern: str, options: str = "") -> CompiledRegex:
    """Compile a pattern, or take it from the cache of the last few hundred.

    Of those that are large (up to some 30 MB each) but a few are kept.
    """
    if "{" in pattern and expansion(pattern) > _SMALL_PARTS:
        return _compile_large(pattern, options)
    return _compile_small(pattern, options)


def _compile(pattern: str, options: str) -> CompiledRegex:
    for letter in options:
        if letter not in _OPTIONS:
            raise MongoError(51108, f" invalid flag in regex options: {letter}")
    if "\0" in pattern:
        raise _invalid("Regular expression cannot contain an embedded null byte", bare=True)
    if len(pattern.encode("utf-8", "surrogatepass")) > PATTERN_BYTES_MAX:
        raise _invalid("regular expression is too large")
    spend(expansion(pattern) * _PART_STEPS)
    return CompiledRegex(pattern, options)


_compile_small: Final = lru_cache(maxsize=_CACHED_PATTERNS)(_compile)
_compile_large: Final = lru_cache(maxsize=_CACHED_LARGE_PATTERNS)(_compile)


_TURKISH: Final = str.maketrans("\u0130\u0131", "\u01c0\u01c1")
"""Python takes the Turkish letters for forms of `i` where case does not count, PCRE does not. So
they stand as letters without case while a pattern is looked for."""


class _MatchIn:
    """A match in a text that was changed letter by letter."""

    def __init__(self, match: Match, text: str) -> None:
        self._match = match
        self._text = text
        self.start, self.end = match.start, match.end

    def group(self, group: int = 0, /) -> str | None:
        """Return the text of a group as it was."""
        start = self.start(group)
        return None if start < 0 else self._text[start : self.end(group)]

    def groups(self) -> tuple[str | None, ...]:
        """Return the texts of all groups as they were."""
        return tuple(self.group(number) for number in range(1, len(self._match.groups()) + 1))


def _beside_turkish(search: Search) -> Search:
    """Return a search that keeps the Turkish letters apart from `i`."""

    def find(text: str, start: int) -> Match | None:
        if text.isascii() or not ("\u0130" in text or "\u0131" in text):
            return search(text, start)
        match = search(text.translate(_TURKISH), start)
        return None if match is None else _MatchIn(match, text)

    return find


def _compile_find(
    pattern: str, options: str, literal: str | None
) -> Callable[[str, int], Match | None]:
    if literal is not None:
        return _searcher(re.compile(re.escape(literal)))
    if "i" in options:
        pattern = pattern.translate(_TURKISH)
    limited = _compile_limited(pattern, options)
    found = _compile_quick(pattern, options)
    if found is None:
        return limited
    quick, longest = _searcher(found[0]), found[1]

    def find(text: str, start: int) -> Match | None:
        return quick(text, start) if len(text) <= longest else limited(text, start)

    return find


def _compile_quick(pattern: str, options: str) -> tuple[re.Pattern[str], int] | None:
    """Return a plain pattern for the engine without a time limit, and the longest text for it."""
    count = repetitions(pattern, options)
    if len(pattern) > _SHORT_PATTERN or count is None or count >= len(_SHORT_TEXTS):
        return None
    flags = re.IGNORECASE if "i" in options else re.NOFLAG
    try:
        return re.compile(translate(pattern, options), flags), _SHORT_TEXTS[count]
    except (re.error, RecursionError):
        return None


@lru_cache(maxsize=_CACHED_PATTERNS)
def quick_search(pattern: str, options: str) -> tuple[Callable[[str], Any], int]:
    """Return a search without a frame of Python, and for ASCII texts up to which length it is."""
    found = _compile_quick(pattern, options) if pattern.isascii() else None
    return (bool, -1) if found is None else (found[0].search, found[1])


def _searcher(compiled: re.Pattern[str]) -> Callable[[str, int], Match | None]:
    return cast("Callable[[str, int], Match | None]", compiled.search)


def _compile_limited(pattern: str, options: str) -> Callable[[str, int], Match | None]:
    import regex

    flags = regex.V1
    for letter, flag in (
        ("i", regex.IGNORECASE),
        ("m", regex.MULTILINE),
        ("s", regex.DOTALL),
        ("x", regex.VERBOSE),
    ):
        if letter in options:
            flags |= flag
    try:
        # PCRE folds case letter by letter: `ß` is not `SS`.
        compiled = regex.compile("(?-f)" + translate(pattern, options), flags, cache_pattern=False)
    except regex.error as error:
        raise _invalid(_explain(error.msg)) from None
    except (RecursionError, OverflowError, ValueError):
        raise _invalid("regular expression is too complicated") from None
    return _limited(compiled)


def _limited(compiled: Any) -> Callable[[str, int], Match | None]:
    search = compiled.search

    def find(text: str, start: int) -> Match | None:
        limit = TIME_LIMIT_SECONDS + len(text) * TIME_LIMIT_MORE_SECONDS
        if limit > TIME_LIMIT_LONGEST_SECONDS:
            limit = TIME_LIMIT_LONGEST_SECONDS
        spend(_LIMITED_STEPS)
        try:
            # Without the interpreter's lock: on a thread the event loop goes on meanwhile.
            found: Match | None = search(text, start, timeout=limit, concurrent=True)
        except TimeoutError:
            raise _gave_up("match limit exceeded: it took too long") from None
        except (MemoryError, RecursionError):
            raise _gave_up("match limit exceeded") from None
        return found

    return find


def _gave_up(reason: str) -> MongoError:
    return MongoError(51156, f"Error occurred while executing regular expression: {reason}")


_EXPLANATIONS: Final[dict[str, str]] = {
    "bad character range": "range out of order in character class",
    "missing )": "missing closing parenthesis",
    "multiple repeat": "quantifier does not follow a repeatable item",
    "nothing to repeat": "quantifier does not follow a repeatable item",
    "trailing characters in pattern": "unmatched closing parenthesis",
    "unbalanced parenthesis": "unmatched closing parenthesis",
    "unknown group": "reference to non-existent subpattern",
    "unknown extension": "unrecognized character after (? or (?-",
    "unterminated character set": "missing terminating ] for character class",
}
"""Beginnings of the engine's messages and what PCRE says."""


def _explain(message: str) -> str:
    for beginning, words in _EXPLANATIONS.items():
        if message.startswith(beginning):
            return words
    return message


def _invalid(reason: str, *, bare: bool = False) -> MongoError:
    return MongoError(51091, reason if bare else f"Regular expression is invalid: {reason}")
