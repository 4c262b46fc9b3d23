"""Operators that return a new value each time: `$rand`, `$currentDate` and unique identifiers.

Their sources come from the `CompileContext`. A context without them, such as that of a collection
validator, rejects the operators.
"""

from __future__ import annotations

from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_query.context import CompileContext
from psdb_query.expressions.core import Expr, Operator


def _check_no_arguments(name: str, spec: Any, code: int, refusal: str) -> None:
    if type(spec) not in (dict, list):
        raise MongoError(10065, f"invalid parameter: expected an object ({name})")
    if spec:
        raise MongoError(code, f"{name} {refusal}")


def _compile_rand(spec: Any, ctx: CompileContext) -> Expr:
    _check_no_arguments("$rand", spec, 3040501, "does not currently accept arguments")
    random = ctx.random
    if random is None:
        raise MongoError(3040500, "$rand not allowed inside collection validators")
    if ctx.javascript is not None:
        ctx.javascript.draws_numbers = True
    return Expr(lambda _doc, _env: random())


def _compile_current_date(spec: Any, ctx: CompileContext) -> Expr:
    _check_no_arguments("$currentDate", spec, 9428201, "does not currently accept arguments")
    clock = ctx.clock
    if clock is None:
        raise MongoError(9428200, "$currentDate not allowed inside collection validators")
    return Expr(lambda _doc, _env: clock())


def _compile_create_uuid(spec: Any, ctx: CompileContext) -> Expr:
    _check_no_arguments("$createUUID", spec, 10081901, "does not accept arguments")
    identifiers = ctx.identifiers
    if identifiers is None:
        raise MongoError(10081900, "$createUUID not allowed inside collection validators")
    return Expr(lambda _doc, _env: Binary(identifiers.uuid(), UUID_SUBTYPE))


def _compile_create_object_id(spec: Any, ctx: CompileContext) -> Expr:
    if spec != {}:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "$createObjectId only accepts the empty object as argument. To convert a value to an "
            "ObjectId, use $toObjectId.",
        )
    identifiers = ctx.identifiers
    if identifiers is None:
        raise MongoError(Code.BAD_VALUE, "$createObjectId is not allowed in this context")
    return Expr(lambda _doc, _env: identifiers.object_id())


OPERATORS: Final[dict[str, Operator]] = {
    "$createObjectId": Operator(
        _compile_create_object_id, folds=False, api_v1=False, since=Version.V8_3
    ),
    "$createUUID": Operator(_compile_create_uuid, folds=False, api_v1=False, since=Version.V8_3),
    "$currentDate": Operator(_compile_current_date, folds=False, api_v1=False, since=Version.V8_3),
    "$rand": Operator(_compile_rand, folds=False),
}
