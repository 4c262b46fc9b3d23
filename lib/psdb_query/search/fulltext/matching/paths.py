"""The `path` option, and the analyzed fields that it selects."""

from __future__ import annotations

from msgspec import Struct

from psdb_query.search.fulltext.index.indexer import multi_kind
from psdb_query.search.fulltext.index.mappings import TextType
from psdb_query.search.fulltext.matching.patterns import compile_wildcard
from psdb_query.search.fulltext.matching.searcher import Searcher, check_clause_count
from psdb_query.search.fulltext.matching.text_fields import TextField
from psdb_query.search.model import search_error
from psdb_query.search.options import Options
from psdb_query.search.slices import pace_elements


class Path(Struct, frozen=True):
    """A dotted path with an optional `multi` analyzer, or a pattern in which `*` is special."""

    text: str
    multi: str | None = None
    is_wildcard: bool = False


def parse_paths(options: Options) -> list[Path]:
    """Parse one or more paths of analyzed fields."""
    paths = []
    for value in options.one_or_more("path"):
        if type(value) is str:
            paths.append(Path(value))
            continue
        if type(value) is not dict:
            raise options.error("must be a string, a document or an array", "path")
        with Options(value, options.locate("path")) as path:
            form = path.one_of(("value", "wildcard"))
            multi = path.string("multi") if form == "value" and path.has("multi") else None
            paths.append(Path(path.string(form), multi, form == "wildcard"))
            if form == "wildcard" and "**" in paths[-1].text:
                raise path.error("cannot contain consecutive asterisks", form)
    return paths


def parse_plain_paths(options: Options) -> list[str]:
    """Parse one or more dotted paths."""
    paths = options.one_or_more("path")
    if any(type(path) is not str for path in paths):
        raise options.error("must be a string or an array of strings", "path")
    return paths


def expand(searcher: Searcher, paths: list[Path], kinds: tuple[str, ...]) -> list[Path]:
    """Replace each wildcard with the paths that have a column of one of the kinds."""
    expanded = []
    for path in paths:
        if not path.is_wildcard:
            expanded.append(path)
            continue
        pattern = compile_wildcard(path.text.replace("\\", "\\\\").replace("?", "\\?"))
        for name in searcher.snapshot.paths(searcher.level.number):
            if pattern.matches(name) and any(
                len(placed.documents()) for kind in kinds for placed in searcher.columns(name, kind)
            ):
                expanded.append(Path(name))
                check_clause_count(len(expanded))
            pace_elements(len(searcher.live) // 8)
    return expanded


def text_field(searcher: Searcher, path: Path) -> TextField:
    """Return a `string` field. It is empty if the path is not indexed as one."""
    text_type: TextType = searcher.level.types_at(path.text).get(
        "string", searcher.contents.default_text
    )
    if path.multi is None:
        return TextField(searcher, path.text, "string", text_type)
    if path.multi not in text_type.multi:
        raise search_error(f"Path '{path.text}' has no multi analyzer named '{path.multi}'")
    return TextField(searcher, path.text, multi_kind(path.multi), text_type.multi[path.multi])


def text_fields(searcher: Searcher, paths: list[Path]) -> list[TextField]:
    fields = []
    for path in expand(searcher, paths, ("string",)):
        fields.append(text_field(searcher, path))
        pace_elements(len(searcher.live) // 8)
    return fields
