"""Character filters, which rewrite a text before it is tokenized."""

from __future__ import annotations

import html
import re
import unicodedata
from collections.abc import Callable, Generator
from typing import Final

from psdb_query.search.fulltext.analysis.tokens import CharFilter, OffsetMap, Token
from psdb_query.search.model import search_error
from psdb_query.search.options import LIST_LENGTH_MAX, Options
from psdb_query.search.slices import batched

_TEXT_LENGTH_MAX: Final = 64 * 1024 * 1024
_MARKUP: Final = (
    r"(?is)<!--.*?(?:-->|\Z)|<(?P<raw>script|style)\b.*?(?:</(?P=raw)\s*>|\Z)"
    r"|<[/!?]?(?P<tag>[a-z][a-z0-9]*+)[^<>]*+>|&#?[a-z0-9]{1,32};"
)
_INLINE_TAGS: Final = frozenset(
    [
        "a",
        "abbr",
        "acronym",
        "b",
        "basefont",
        "bdo",
        "big",
        "cite",
        "code",
        "dfn",
        "em",
        "font",
        "i",
        "img",
        "input",
        "kbd",
        "label",
        "q",
        "s",
        "samp",
        "select",
        "small",
        "span",
        "strike",
        "strong",
        "sub",
        "sup",
        "textarea",
        "tt",
        "u",
        "var",
    ]
)


def _replacing(pattern: re.Pattern[str], replace: Callable[[re.Match[str]], str]) -> CharFilter:
    def rewrite(text: str) -> Generator[list[Token], None, tuple[str, OffsetMap]]:
        parts = []
        offsets = OffsetMap([0], [0])
        for batch in batched(pattern.finditer(text)):
            for found in batch:
                kept, replacement = text[offsets.source[-1] : found.start()], replace(found)
                parts += [kept, replacement]
                offsets.filtered.append(offsets.filtered[-1] + len(kept) + len(replacement))
                offsets.source.append(found.end())
            if offsets.filtered[-1] > _TEXT_LENGTH_MAX:
                raise search_error("A character filter produced too long a text")
            yield []
        parts.append(text[offsets.source[-1] :])
        return "".join(parts), offsets

    return rewrite


def _html_strip(options: Options) -> CharFilter:
    listed = options.array("ignoredTags", empty=True)
    kept = {tag.lower() for tag in options.strings("ignoredTags")} if listed else set()

    def replace(found: re.Match[str]) -> str:
        if found[0].startswith("&"):
            return html.unescape(found[0])
        tag = (found["tag"] or found["raw"] or "").lower()
        if tag in kept:
            return found[0]
        return "" if not tag or tag in _INLINE_TAGS else "\n"

    return _replacing(re.compile(_MARKUP), replace)


def _icu_normalize(_: Options) -> CharFilter:
    # An ASCII letter is included because combining marks may follow it.
    pattern = re.compile(r"[A-Za-z]?[^\x00-\x7f]{1,256}|[A-Z]")
    return _replacing(pattern, lambda found: unicodedata.normalize("NFKC", found[0]).casefold())


def _mapping(options: Options) -> CharFilter:
    table = options.child("mappings")
    if not 0 < len(table.raw) <= LIST_LENGTH_MAX or "" in table.raw:
        raise table.error(f"must map between 1 and {LIST_LENGTH_MAX} non-empty strings")
    replacements = {source: table.string(source, empty=True) for source in table.raw}
    if any(len(text) > 255 for pair in replacements.items() for text in pair):
        raise table.error("cannot contain a string of more than 255 characters")
    longest_first = sorted(replacements, key=len, reverse=True)
    pattern = re.compile("|".join(map(re.escape, longest_first)))
    return _replacing(pattern, lambda found: replacements[found[0]])


CHAR_FILTERS: Final[dict[str, Callable[[Options], CharFilter]]] = {
    "htmlStrip": _html_strip,
    "icuNormalize": _icu_normalize,
    "mapping": _mapping,
    "persian": lambda _: _replacing(re.compile("\u200c"), lambda _: " "),
}
