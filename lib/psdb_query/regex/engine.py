"""Regular expression matching with MongoDB's syntax (PCRE) and a hard time limit.

Each pattern uses the cheapest of three engines that is safe for it. Literal patterns use substring
search. Plain patterns (see `backtracking`) use Python's `re` on strings of limited length,
where its cost is bounded. Everything else uses the `regex` package, which supports timeouts.
`psdb_query.regex.syntax` translates PCRE for both `re` and `regex`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, lru_cache, partial
from typing import Any, Final, Protocol, cast

from psdb_base import libraries
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import off_loop, pace
from psdb_query.regex.backtracking import longest_safe_text, without_outer_wildcards
from psdb_query.regex.syntax import WORD_BOUNDARY, expansion, literal_text, prefix_text, translate

TIME_LIMIT_SECONDS: Final = 0.05
"""The time limit for one match on a short string that cannot pause, and so blocks the loop."""
TIME_LIMIT_MORE_SECONDS: Final = 1e-7
"""Added to the limit for each character of input, up to `TIME_LIMIT_LONGEST_SECONDS`."""
TIME_LIMIT_LONGEST_SECONDS: Final = 0.2
LONG_TEXT: Final = 500_000
"""A longer string goes to the thread without a quick attempt."""
_THREAD_SECONDS_PER_CHARACTER: Final = 1e-6
_QUICK_SECONDS: Final = 0.002
PATTERN_BYTES_MAX: Final = 32_764
_LIMITED_STEPS: Final = 1000
_PLAIN_STEPS_MAX: Final = 300
_ORDINARY_TEXT: Final = 1_000
_OPTIONS: Final = frozenset("imsux")
_PATTERN_STEPS: Final = 100
"""The cost of compiling even the shortest pattern."""
_CACHED_PATTERNS: Final = 512
_CACHED_LARGE_PATTERNS: Final = 4
_SMALL_PARTS: Final = 1000
_PART_STEPS: Final = 4
"""Steps charged per node of an expanded pattern, which costs time and about 300 bytes."""


class Match(Protocol):
    """The subset of `re.Match` that callers use."""

    def start(self, group: int = 0, /) -> int:
        """Return the group's start in code points, or -1 if it did not participate."""
        ...

    def end(self, group: int = 0, /) -> int:
        """Return the group's end in code points."""
        ...

    def group(self, group: int = 0, /) -> Any:
        """Return the group's text, or None if it did not participate."""
        ...

    def groups(self) -> tuple[Any, ...]: ...


type Search = Callable[[str, int], Match | None]
"""Finds the first match in a text at or after an index."""


class CompiledRegex:
    """A compiled pattern with its options.

    Args:
        pattern: The pattern in PCRE syntax.
        options: Any of the letters `imsux`.
        is_limited: Every match has the time limit, even if the pattern is plain.

    Raises Location51091 for an invalid pattern and Location51108 for an invalid option.
    """

    __slots__ = (
        "_find",
        "_is_plain",
        "is_bounded",
        "literal",
        "options",
        "pattern",
        "prefix",
        "prefix_is_all",
        "test",
    )

    def __init__(self, pattern: str, options: str, *, is_limited: bool = False) -> None:
        self.pattern = pattern
        self.options = options
        self.prefix, self.prefix_is_all = prefix_text(pattern, options)
        """The prefix of every matching string, and whether that prefix guarantees a match."""
        self.literal = literal = literal_text(pattern, options)
        """The literal text of a pattern without operators, otherwise None."""
        longest = -1 if is_limited or literal is not None else longest_safe_text(pattern, options)
        self._is_plain = longest >= 0
        self.is_bounded = literal is not None or longest >= _ORDINARY_TEXT
        """Whether matching is cheap for inputs of ordinary length. If not, it may time out."""
        make = partial(_compile_find, pattern, options, literal, is_plain=self._is_plain)
        is_text = literal is not None or (self.prefix and self.prefix_is_all)
        search = _on_first_use(make) if is_text else make()
        self._find = _with_turkish_mapping(search) if "i" in options and literal is None else search
        self.test: Callable[[str], bool] = self._tester(literal, search)
        """Return whether the pattern occurs in a string."""

    @property
    def core(self) -> CompiledRegex:
        """A pattern that occurs in the same strings, but may match other parts of them."""
        if not self._is_plain:
            return self
        pattern = without_outer_wildcards(self.pattern, self.options)
        return self if pattern == self.pattern else compile_regex(pattern, self.options)

    def switched(self, uses: Callable[[str], bool]) -> CompiledRegex:
        """Return the form of the pattern that the switches allow; see `CompileContext.uses`."""
        if not self._is_plain or uses("plainPatterns"):
            return self
        return _with_limit(self.pattern, self.options)

    def search(self, text: str, start: int = 0) -> Match | None:
        """Find the first match at or after the code point `start`.

        Raises Location51156 on a timeout, as MongoDB does at its match limit.
        """
        return self._find(text, start)

    def _tester(self, literal: str | None, search: Search) -> Callable[[str], bool]:
        if literal is not None:
            return lambda text: literal in text
        if self.prefix and self.prefix_is_all:
            prefix = self.prefix
            return lambda text: text.startswith(prefix)
        if (core := self.core) is not self:
            return core.test
        find = self._find
        if find is search:
            return lambda text: find(text, 0) is not None
        return lambda text: (search if text.isascii() else find)(text, 0) is not None


def compile_regex(pattern: str, options: str = "") -> CompiledRegex:
    """Compile a pattern, with an LRU cache.

    Large patterns can take about 30 MB each, so they have a separate, much smaller cache.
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
    pace(_PATTERN_STEPS + expansion(pattern) * _PART_STEPS, may_stop=True)
    return CompiledRegex(pattern, options)


_compile_small: Final = lru_cache(maxsize=_CACHED_PATTERNS)(_compile)
_with_limit: Final = lru_cache(maxsize=_CACHED_PATTERNS)(partial(CompiledRegex, is_limited=True))
_compile_large: Final = lru_cache(maxsize=_CACHED_LARGE_PATTERNS)(_compile)


_TURKISH: Final = str.maketrans("\u0130\u0131", "\u01c0\u01c1")
"""Maps the Turkish dotted and dotless I to caseless letters during a case-insensitive search.

Python treats them as case variants of `i`, but PCRE does not.
"""


class _TranslatedMatch:
    """A match in a translated string that returns its groups from the original string."""

    def __init__(self, match: Match, text: str) -> None:
        self._match = match
        self._text = text
        self.start, self.end = match.start, match.end

    def group(self, group: int = 0, /) -> str | None:
        start = self.start(group)
        return None if start < 0 else self._text[start : self.end(group)]

    def groups(self) -> tuple[str | None, ...]:
        return tuple(self.group(number) for number in range(1, len(self._match.groups()) + 1))


def _with_turkish_mapping(search: Search) -> Search:
    """Wrap a search so that the Turkish dotted and dotless I do not match `i`."""

    def find(text: str, start: int) -> Match | None:
        if text.isascii() or not ("\u0130" in text or "\u0131" in text):
            return search(text, start)
        match = search(text.translate(_TURKISH), start)
        return None if match is None else _TranslatedMatch(match, text)

    return find


def _on_first_use(make: Callable[[], Search]) -> Search:
    """Defer the compilation of a pattern that is certain to be valid. It may never be needed."""
    compiled = cache(make)

    def find(text: str, start: int) -> Match | None:
        return compiled()(text, start)

    return find


def _compile_find(
    pattern: str, options: str, literal: str | None, *, is_plain: bool
) -> Callable[[str, int], Match | None]:
    if literal is not None:
        return _searcher(re.compile(re.escape(literal)))
    if "i" in options:
        pattern = pattern.translate(_TURKISH)
    make = partial(_compile_limited, pattern, options)
    is_text = literal_text(pattern.removeprefix("^"), options.replace("i", "")) is not None
    limited = _on_first_use(make) if is_text else make()
    found = _compile_quick(pattern, options) if is_plain else None
    if found is None:
        return limited
    quick, longest = _searcher(found[0]), found[1]

    def find(text: str, start: int) -> Match | None:
        return quick(text, start) if len(text) <= longest else limited(text, start)

    def counted(text: str, start: int) -> Match | None:
        if len(text) > longest:
            return limited(text, start)
        pace(_PLAIN_STEPS_MAX * len(text) ** 2 // (1 + longest**2), may_stop=True)
        return quick(text, start)

    return find if longest >= _ORDINARY_TEXT else counted


def _compile_quick(pattern: str, options: str) -> tuple[re.Pattern[str], int] | None:
    """Compile a plain pattern with `re`, which has no timeout, and return its input limit."""
    if (longest := longest_safe_text(pattern, options)) < 0:
        return None
    flags = re.IGNORECASE if "i" in options else re.NOFLAG
    try:
        return re.compile(
            translate(pattern, options).replace(WORD_BOUNDARY, r"(?a:\b)"), flags
        ), longest
    except re.error, RecursionError:
        return None


@lru_cache(maxsize=_CACHED_PATTERNS)
def quick_search(pattern: str, options: str) -> tuple[Callable[[str], Any], int]:
    """Return a C-level search function and the maximum length of ASCII input for it, or -1."""
    found = _compile_quick(pattern, options) if pattern.isascii() else None
    return (bool, -1) if found is None or found[1] < _ORDINARY_TEXT else (found[0].search, found[1])


def _searcher(compiled: re.Pattern[str]) -> Callable[[str, int], Match | None]:
    return cast("Callable[[str, int], Match | None]", compiled.search)


def _compile_limited(pattern: str, options: str) -> Callable[[str, int], Match | None]:
    flags = libraries.regex.V1
    for letter, flag in (
        ("i", libraries.regex.IGNORECASE),
        ("m", libraries.regex.MULTILINE),
        ("s", libraries.regex.DOTALL),
        ("x", libraries.regex.VERBOSE),
    ):
        if letter in options:
            flags |= flag
    try:
        # PCRE uses simple case folding, so `ß` does not match `SS`.
        compiled = libraries.regex.compile(
            "(?-f)" + translate(pattern, options), flags, cache_pattern=False
        )
    except libraries.regex.error as error:
        raise _invalid(_pcre_message(error.msg)) from None
    except RecursionError, OverflowError, ValueError:
        raise _invalid("regular expression is too complicated") from None
    return _limited(compiled)


def _limited(compiled: Any) -> Callable[[str, int], Match | None]:
    search = compiled.search

    def on_thread(text: str, start: int) -> Callable[[], Match | None] | None:
        # The limit is longer, because the time of the requests that run meanwhile counts too.
        limit = TIME_LIMIT_LONGEST_SECONDS + len(text) * _THREAD_SECONDS_PER_CHARACTER
        return off_loop("regex", lambda: search(text, start, timeout=limit, concurrent=True))

    def find(text: str, start: int) -> Match | None:
        limit = TIME_LIMIT_SECONDS + len(text) * TIME_LIMIT_MORE_SECONDS
        if limit > TIME_LIMIT_LONGEST_SECONDS:
            limit = TIME_LIMIT_LONGEST_SECONDS
        pace(_LIMITED_STEPS, may_stop=True)
        found: Match | None
        try:
            if not start and len(text) > LONG_TEXT and (result := on_thread(text, 0)):
                return result()
            try:
                # The timeout counts the CPU time of all threads. A quick match keeps the GIL, so
                # that another thread's work cannot make it fail.
                found = search(text, start, timeout=_QUICK_SECONDS, concurrent=False)
            except TimeoutError:
                if result := on_thread(text, start):
                    return result()
                # Release the GIL, so that the event loop keeps running if this is a worker thread.
                found = search(text, start, timeout=limit, concurrent=True)
        except TimeoutError:
            raise _execution_error("match limit exceeded: it took too long") from None
        except MemoryError, RecursionError:
            raise _execution_error("match limit exceeded") from None
        return found  # type: ignore[no-any-return]

    return find


def _execution_error(reason: str) -> MongoError:
    return MongoError(51156, f"Error occurred while executing regular expression: {reason}")


_PCRE_MESSAGES: Final[dict[str, str]] = {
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
"""PCRE's error messages, by the prefix of the `regex` package's message."""


def _pcre_message(message: str) -> str:
    for message_prefix, pcre_message in _PCRE_MESSAGES.items():
        if message.startswith(message_prefix):
            return pcre_message
    return message


def _invalid(reason: str, *, bare: bool = False) -> MongoError:
    return MongoError(51091, reason if bare else f"Regular expression is invalid: {reason}")
