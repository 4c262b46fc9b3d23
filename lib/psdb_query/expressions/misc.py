"""Miscellaneous operators: sizes, `$meta` and `$function`."""

from __future__ import annotations

from typing import Any, Final

from bson.binary import Binary
from bson.code import Code as JavaScript
from msgspec.structs import replace

from psdb_base.documents.values import MISSING, raw_bytes
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import OLDEST, Version
from psdb_query.context import SCRIPT, CompileContext, Env
from psdb_query.dependencies import JAVASCRIPT, META, METADATA_PREFIX
from psdb_query.describe import type_name
from psdb_query.expressions.core import (
    Expr,
    Operator,
    compile_expression,
    derive,
    is_nullish,
    unary,
)
from psdb_query.sizes import check_expanded


def _binary_size(value: Any) -> int | None:
    if is_nullish(value):
        return None
    if type(value) is str:
        return len(value.encode("utf-8", "surrogatepass"))
    if type(value) is bytes or type(value) is Binary:
        return len(raw_bytes(value))
    raise MongoError(
        51276, f"$binarySize requires a string or BinData argument, found: {type_name(value)}"
    )


def _bson_size(value: Any) -> int | None:
    if is_nullish(value):
        return None
    if type(value) is not dict:
        raise MongoError(31393, f"$bsonSize requires a document input, found: {type_name(value)}")
    check_expanded(value, "$bsonSize")
    return len(encode(value))


def _reject_sample_rate(_spec: Any, _ctx: CompileContext) -> Expr:
    """`$sampleRate` is a match operator only, as in MongoDB."""
    raise MongoError(Code.INVALID_PIPELINE_OPERATOR, "Unrecognized expression '$sampleRate'")


# $meta

META_KEYWORDS: Final = frozenset(
    (
        "geoNearDistance",
        "geoNearPoint",
        "indexKey",
        "randVal",
        "recordId",
        "score",
        "scoreDetails",
        "searchHighlights",
        "searchScore",
        "searchScoreDetails",
        "searchSequenceToken",
        "sortKey",
        "textScore",
        "timeseriesBucketMaxTime",
        "timeseriesBucketMinTime",
        "vectorSearchScore",
    )
)
_OUTSIDE_API_V1: Final = {
    **dict.fromkeys(("indexKey", "score", "scoreDetails", "textScore"), OLDEST),
    **dict.fromkeys(("searchHighlights", "searchScore", "searchSequenceToken"), OLDEST),
    "searchScoreDetails": Version.V8_3,
}
"""The keywords that `apiStrict` rejects, each with the first version that does."""


def _compile_meta(spec: Any, ctx: CompileContext) -> Expr:
    if type(spec) is not str:
        raise MongoError(17307, "$meta only supports string arguments")
    if spec not in META_KEYWORDS:
        raise MongoError(17308, f"Unsupported $meta field: {spec}")
    if spec in _OUTSIDE_API_V1 and ctx.version >= _OUTSIDE_API_V1[spec]:
        ctx.reject_if_strict(f"$meta '{spec}'")

    fallback = "textScore" if spec == "score" else spec

    def evaluate(_doc: Any, env: Env) -> Any:
        metadata = env.get(META, {})
        return metadata.get(spec, metadata.get(fallback, MISSING))

    return Expr(evaluate, variables=frozenset((METADATA_PREFIX + spec,)))


# $function


def _check_function(spec: Any, ctx: CompileContext) -> tuple[str, Any]:
    """Validate `$function` and return its source and its uncompiled arguments."""
    if type(spec) is not dict:
        raise MongoError(
            31260, f"$function requires an object as an argument, found: {type_name(spec)}"
        )
    if "body" not in spec:
        raise MongoError(31261, "The body function must be specified.")
    body = compile_expression(spec["body"], ctx)
    if not body.is_constant:
        raise MongoError(31432, "The body function must be a constant expression")
    if type(body.value) not in (str, JavaScript):
        raise MongoError(31262, "The body function must evaluate to type string or code")
    if "args" not in spec:
        raise MongoError(31263, "The args field must be specified.")
    if "lang" not in spec:
        raise MongoError(31418, "The lang field must be specified.")
    if spec["lang"] != "js":
        raise MongoError(31419, "Currently the only supported language specifier is 'js'.")
    return str(body.value), spec["args"]


def _compile_function(spec: Any, ctx: CompileContext) -> Expr:
    source, arguments = _check_function(spec, ctx)
    if ctx.javascript is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    call = ctx.javascript.compile_function(source)
    operand = compile_expression(arguments, ctx)

    def evaluate(doc: Any, env: Env) -> Any:
        if type(values := operand.evaluate(doc, env)) is not list:
            raise MongoError(31266, "The args field must be of type array")
        return call(values)

    expr = derive(evaluate, [operand])
    return replace(expr, variables=expr.variables | {SCRIPT})


OPERATORS: Final[dict[str, Operator]] = {
    "$binarySize": unary("$binarySize", _binary_size),
    "$bsonSize": unary("$bsonSize", _bson_size),
    "$function": Operator(_compile_function, folds=False, depends_on=JAVASCRIPT),
    "$meta": Operator(_compile_meta, folds=False, depends_on=META),
    "$sampleRate": Operator(_reject_sample_rate, folds=False),
}
