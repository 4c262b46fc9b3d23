"""A compiler from Python lambdas to query filters: `lambda d: d["age"] > 30 and d["active"]`.

The text is parsed, never executed. A construct without an equivalent in the query language is
rejected. As in any MongoDB filter, an array matches if one of its elements does.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final

from bson.errors import BSONError
from bson.objectid import ObjectId

from psdb.terminal.errors import UsageError
from psdb_base.documents.values import Document


def _date(
    year: int, month: int, day: int, hour: int = 0, minute: int = 0, second: int = 0
) -> datetime:
    return datetime(year, month, day, hour, minute, second, tzinfo=UTC)


_COMPARE: Final[dict[type[ast.cmpop], str]] = {
    ast.Eq: "$eq",
    ast.Gt: "$gt",
    ast.GtE: "$gte",
    ast.Is: "$eq",
    ast.IsNot: "$ne",
    ast.Lt: "$lt",
    ast.LtE: "$lte",
    ast.NotEq: "$ne",
}
_MIRRORED: Final = {"$gt": "$lt", "$gte": "$lte", "$lt": "$gt", "$lte": "$gte"}
_ARITHMETIC: Final[dict[type[ast.operator], str]] = {
    ast.Add: "$add",
    ast.Div: "$divide",
    ast.Mod: "$mod",
    ast.Mult: "$multiply",
    ast.Sub: "$subtract",
}
_PATTERNS: Final = {"endswith": "{}$", "startswith": "^{}"}
_CONSTRUCTORS: Final[dict[str, Callable[..., Any]]] = {"ObjectId": ObjectId, "datetime": _date}
_FALSY: Final[list[Any]] = [None, False, 0, "", [], {}]


class LambdaError(UsageError):
    """A lambda cannot be compiled to a filter."""


def compile_filter(text: str) -> Document:
    """Compile a lambda to a filter. Raises LambdaError if it has no equivalent."""
    try:
        result = ast.parse(text.strip(), mode="eval").body
        if not isinstance(result, ast.Lambda) or len(result.args.args) != 1:
            raise LambdaError('expected a lambda of one document: lambda d: d["age"] > 30')
        return _Compiler(result.args.args[0].arg).condition(result.body)
    except SyntaxError as error:
        raise LambdaError(f"{error.msg} (column {error.offset})") from None
    except MemoryError, RecursionError:
        raise LambdaError("the lambda is nested too deeply") from None


class _Compiler:
    """Compiles the body of a lambda whose parameter is `name`."""

    def __init__(self, name: str) -> None:
        self._name = name

    def condition(self, node: ast.expr) -> Document:
        """Compile an expression that is used as a Boolean."""
        match node:
            case ast.BoolOp(operator, values):
                name = "$and" if isinstance(operator, ast.And) else "$or"
                return {name: list(map(self.condition, values))}
            case ast.UnaryOp(ast.Not(), operand):
                return {"$nor": [self.condition(operand)]}
            case ast.Compare(left, operators, others):
                result = list(map(self._compare, [left, *others], operators, others))
                return result[0] if len(result) == 1 else {"$and": result}
            case ast.Call(ast.Attribute(owner, method), [argument]) if method in _PATTERNS:
                if (path := self._path(owner)) and type(text := self._constant(argument)) is str:
                    return {path: {"$regex": _PATTERNS[method].format(re.escape(text))}}
            case ast.Constant(bool(value)):
                return {} if value else {"$nor": [{}]}
            case _ if path := self._path(node):
                return {path: {"$nin": _FALSY}}
        raise self._unsupported(node)

    def _compare(self, left: ast.expr, operator: ast.cmpop, right: ast.expr) -> Document:
        if isinstance(operator, ast.In | ast.NotIn):
            result = self._contains(left, right)
            return result if isinstance(operator, ast.In) else {"$nor": [result]}
        name = _COMPARE[type(operator)]
        if self._is_constant(left):
            left, right, name = right, left, _MIRRORED.get(name, name)
        if self._is_constant(right):
            value = self._constant(right)
            if path := self._path(left):
                return {path: {name: value}}
            if name == "$eq" and (path := self._len_path(left)):
                return {path: {"$size": value}}
        return self._expression(name, left, right)

    def _contains(self, left: ast.expr, right: ast.expr) -> Document:
        """Compile `left in right`."""
        if isinstance(right, ast.Name) and right.id == self._name:
            return {str(self._constant(left)): {"$exists": True}}
        if path := self._path(left):
            values = self._constant(right)
            if not isinstance(values, list | tuple):
                raise self._unsupported(right)
            return {path: {"$in": list(values)}}
        path, value = self._path(right), self._constant(left)
        if not path:
            raise self._unsupported(right)
        if not isinstance(value, str):
            return {path: value}
        substring = {path: {"$not": {"$type": "array"}, "$regex": re.escape(value)}}
        return {"$or": [{path: {"$type": "array", "$eq": value}}, substring]}

    def _expression(self, name: str, left: ast.expr, right: ast.expr) -> Document:
        """Compile a comparison to `$expr`. A document matches only if it has every field used."""
        paths: list[str] = []
        operands = [self._computed(side, paths) for side in (left, right)]
        present = [{path: {"$ne": None}} for path in dict.fromkeys(paths)]
        return {"$and": [*present, {"$expr": {name: operands}}]}

    def _computed(self, node: ast.expr, paths: list[str]) -> Any:
        if path := self._path(node):
            paths.append(path)
            return f"${path}"
        if path := self._len_path(node):
            paths.append(path)
            field = f"${path}"
            return {"$cond": [{"$isArray": field}, {"$size": field}, {"$strLenCP": field}]}
        if isinstance(node, ast.BinOp) and type(node.op) in _ARITHMETIC:
            sides = [self._computed(side, paths) for side in (node.left, node.right)]
            return {_ARITHMETIC[type(node.op)]: sides}
        return {"$literal": self._constant(node)}

    def _len_path(self, node: ast.expr) -> str:
        """Return the field path in `len(path)`, or "" for any other expression."""
        match node:
            case ast.Call(ast.Name("len"), [argument]):
                return self._path(argument)
        return ""

    def _path(self, node: ast.expr) -> str:
        """Return the dotted path of `d["a"]["b"]`, `d.a.b` or `d.get("a")`, else ""."""
        match node:
            case ast.Call(ast.Attribute(outer, "get"), [key], []) | ast.Subscript(outer, key):
                part = self._part(key)
            case ast.Attribute(outer, attribute):
                part = attribute
            case _:
                return ""
        if isinstance(outer, ast.Name):
            return part if outer.id == self._name else ""
        return f"{before}.{part}" if part and (before := self._path(outer)) else ""

    @staticmethod
    def _part(node: ast.expr) -> str:
        value = node.value if isinstance(node, ast.Constant) else None
        if isinstance(value, str) and not value.startswith("$") and "\0" not in value:
            return value
        return str(value) if type(value) is int else ""

    def _is_constant(self, node: ast.expr) -> bool:
        try:
            self._constant(node)
        except LambdaError:
            return False
        return True

    def _constant(self, node: ast.expr) -> Any:
        """Evaluate a literal, or an `ObjectId` or `datetime` call with literal arguments."""
        match node:
            case ast.Call(ast.Name(name), arguments, []) if name in _CONSTRUCTORS:
                try:
                    return _CONSTRUCTORS[name](*map(self._constant, arguments))
                except (BSONError, OverflowError, TypeError, ValueError) as error:
                    raise LambdaError(f"{ast.unparse(node)}: {error}") from None
        try:
            return ast.literal_eval(node)
        except TypeError, ValueError:
            raise self._unsupported(node) from None

    def _unsupported(self, node: ast.expr) -> LambdaError:
        if isinstance(node, ast.Name) and node.id != self._name:
            return LambdaError(f"{node.id} is neither the document {self._name} nor a value")
        return LambdaError(f"the query language has no equivalent for: {ast.unparse(node)}")
