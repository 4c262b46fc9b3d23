"""`$split`, `$replaceOne` and `$replaceAll`, which search for a string or a regular expression."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from bson.regex import Regex

from psdb_base.documents.values import RawRegex
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace
from psdb_query import older_versions
from psdb_query.context import CompileContext
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_args,
    compile_named,
    derive,
    is_nullish,
    mark_slow,
)
from psdb_query.expressions.text.regex_ops import compile_pattern
from psdb_query.regex.engine import Match
from psdb_query.sizes import check_text_length, checked_text
from psdb_query.steps import check_weight, weight

_REGEX_TYPES: Final = (RawRegex, Regex)


def _matches(name: str, text: str, pattern: Any) -> Iterator[Match]:
    """Yield the non-overlapping matches of a regular expression, including an empty last one."""
    compiled = compile_pattern(name, pattern, None)
    assert compiled is not None
    start = 0
    while start <= len(text) and (match := compiled.search(text, start)) is not None:
        pace(1, may_stop=True)
        yield match
        start = match.end() + (match.end() == match.start())


def _split(text: Any, separator: Any) -> list[str] | None:
    if is_nullish(text) or is_nullish(separator):
        return None
    requirement = "$split requires an expression that evaluates to a string"
    if type(text) is not str:
        raise MongoError(40085, f"{requirement} as a first argument, found: {type_name(text)}")
    if type(separator) in _REGEX_TYPES:
        return _split_at_matches(text, separator)
    if type(separator) is not str:
        raise MongoError(
            40086,
            f"{requirement} or regular expression as a second argument, "
            f"found: {type_name(separator)}",
        )
    if not separator:
        raise MongoError(40087, "$split requires a non-empty separator")
    return text.split(separator)


def _split_at_matches(text: str, pattern: Any) -> list[str]:
    """Return the text between the matches, with each match replaced by its captures."""
    pieces: list[str] = []
    start = size = 0
    for match in _matches("$split", text, pattern):
        added = [text[start : match.start()], *(capture or "" for capture in match.groups())]
        size += sum(map(weight, added))
        check_weight(size, "$split")
        pieces += added
        start = match.end()
    return [*pieces, text[start:]]


def _replace_matches(name: str, text: str, pattern: Any, replacement: str, count: int) -> str:
    kept: list[str] = []
    start = 0
    for match in islice(_matches(name, text, pattern), None if count < 0 else count):
        kept.append(text[start : match.start()])
        check_text_length(len(kept) * len(replacement))
        start = match.end()
    return replacement.join([*kept, text[start:]])


def _searching(
    name: str,
    function: Callable[..., Any],
    operands: Sequence[Expr],
    sought: Expr,
    ctx: CompileContext,
) -> Expr:
    """Build an expression that searches for `sought`, which is slow if it is a pattern."""
    function = older_versions.function_of(name, function, ctx.version)
    evaluates = [operand.evaluate for operand in operands]
    expr = derive(lambda doc, env: function(*[read(doc, env) for read in evaluates]), operands)
    is_plain = sought.is_constant and type(sought.value) not in _REGEX_TYPES
    return expr if is_plain else mark_slow(expr, ctx)


def _compile_split(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$split", 2, 2)
    return _searching("$split", _split, operands, operands[1], ctx)


def _replace_operator(name: str, count: int) -> Operator:
    """Build an operator that replaces `count` occurrences, or all of them if `count` is -1."""
    fields = NamedOperands(
        name,
        required=("input", "find", "replacement"),
        not_object=(51751, "{name} requires an object as an argument, found: {type}"),
        unknown=(51750, "{name} found an unknown argument: {field}"),
        missing={
            "find": (51748, "{name} requires 'find' to be specified"),
            "input": (51749, "{name} requires 'input' to be specified"),
            "replacement": (51747, "{name} requires 'replacement' to be specified"),
        },
    )

    def check(value: Any, code: int, requirement: str) -> None:
        if type(value) is not str and not is_nullish(value):
            raise MongoError(
                code, f"{name} requires that {requirement}, found: {value_text(value)}"
            )

    def replace(text: Any, find: Any, replacement: Any) -> str | None:
        check(text, 10503904, "'input' be a string")
        if type(find) not in _REGEX_TYPES:
            check(find, 10503903, "'find' be a string or regular expression")
        check(replacement, 10503902, "'replacement' be a string")
        if is_nullish(text) or is_nullish(find) or is_nullish(replacement):
            return None
        if type(find) is not str:
            return checked_text(_replace_matches(name, text, find, replacement, count))
        occurrences = 1 if count == 1 else text.count(find)
        check_text_length(len(text) + occurrences * (len(replacement) - len(find)))
        return checked_text(text.replace(find, replacement, count))

    def compile_replace(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        ordered = [operands[field] for field in fields.required]
        return _searching(name, replace, ordered, operands["find"], ctx)

    return Operator(compile_replace)


OPERATORS: Final[dict[str, Operator]] = {
    "$replaceAll": _replace_operator("$replaceAll", -1),
    "$replaceOne": _replace_operator("$replaceOne", 1),
    "$split": Operator(_compile_split),
}
