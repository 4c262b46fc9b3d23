"""Python's lambdas as MongoDB's filters: `lambda d: d["age"] > 30 and "red" in d["tags"]`.

The text is parsed and never executed. What has no counterpart in the query language is refused with
the reason. As everywhere in MongoDB, a list matches when one of its elements does.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final

from bson.errors import BSONError
from bson.objectid import ObjectId

from psdb_base.values import Document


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
_TURNED: Final = {"$gt": "$lt", "$gte": "$lte", "$lt": "$gt", "$lte": "$gte"}
_ARITHMETIC: Final[dict[type[ast.operator], str]] = {
    ast.Add: "$add",
    ast.Div: "$divide",
    ast.Mod: "$mod",
    ast.Mult: "$multiply",
    ast.Sub: "$subtract",
}
_PATTERNS: Final = {"endswith": "{}$", "startswith": "^{}"}
_VALUES: Final[dict[str, Callable[..., Any]]] = {"ObjectId": ObjectId, "datetime": _date}
_EMPTY: Final[list[Any]] = [None, False, 0, "", [], {}]


class LambdaError(ValueError):
    """A lambda that is no filter; the message says why."""


def compiled(text: str) -> Document:
    """Return the filter that a lambda stands for.

    Raises:
        LambdaError: It stands for none.

    """
    try:
        found = ast.parse(text.strip(), mode="eval").body
        if not isinstance(found, ast.Lambda) or len(found.args.args) != 1:
            raise LambdaError('expected a lambda of one document: lambda d: d["age"] > 30')
        return _Compiler(found.args.args[0].arg).condition(found.body)
    except SyntaxError as error:
        raise LambdaError(f"{error.msg} (column {error.offset})") from None
    except (MemoryError, RecursionError):
        raise LambdaError("it is nested too deeply") from None


class _Compiler:
    """Compiles conditions about one document."""

    def __init__(self, name: str) -> None:
        self._name = name

    def condition(self, node: ast.expr) -> Document:
        """Return the filter of an expression that is true or false."""
        if isinstance(node, ast.BoolOp):
            operator = "$and" if isinstance(node.op, ast.And) else "$or"
            return {operator: [self.condition(one) for one in node.values]}
        if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
            return {"$nor": [self.condition(node.operand)]}
        if isinstance(node, ast.Compare):
            sides = [node.left, *node.comparators]
            found = [
                self._compare(left, operator, right)
                for left, operator, right in zip(sides, node.ops, sides[1:], strict=False)
            ]
            return found[0] if len(found) == 1 else {"$and": found}
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            pattern = _PATTERNS.get(node.func.attr)
            path = self._path(node.func.value)
            if pattern is not None and path and len(node.args) == 1:
                text = self._constant(node.args[0])
                if isinstance(text, str):
                    return {path: {"$regex": pattern.format(re.escape(text))}}
        path = self._path(node)
        if path:
            return {path: {"$nin": _EMPTY}}
        if isinstance(node, ast.Constant) and isinstance(node.value, bool):
            return {} if node.value else {"$nor": [{}]}
        raise self._refused(node)

    def _compare(self, left: ast.expr, operator: ast.cmpop, right: ast.expr) -> Document:
        if isinstance(operator, ast.In | ast.NotIn):
            found = self._contains(left, right)
            return found if isinstance(operator, ast.In) else {"$nor": [found]}
        name = _COMPARE[type(operator)]
        if self._is_constant(left):
            left, right, name = right, left, _TURNED.get(name, name)
        if self._is_constant(right):
            value = self._constant(right)
            path = self._path(left)
            if path:
                return {path: {name: value}}
            measured = self._measured(left)
            if measured and name == "$eq":
                return {measured: {"$size": value}}
        return self._expression(name, left, right)

    def _contains(self, left: ast.expr, right: ast.expr) -> Document:
        """Return the filter of `left in right`."""
        if isinstance(right, ast.Name) and right.id == self._name:
            return {str(self._constant(left)): {"$exists": True}}
        path = self._path(left)
        if path:
            values = self._constant(right)
            if not isinstance(values, list | tuple):
                raise self._refused(right)
            return {path: {"$in": list(values)}}
        path, value = self._path(right), self._constant(left)
        if not path:
            raise self._refused(right)
        if not isinstance(value, str):
            return {path: value}
        inside = {path: {"$not": {"$type": "array"}, "$regex": re.escape(value)}}
        return {"$or": [{path: {"$type": "array", "$eq": value}}, inside]}

    def _expression(self, name: str, left: ast.expr, right: ast.expr) -> Document:
        """Return a comparison of what is computed; only documents that have all of it match."""
        paths: list[str] = []
        both = [self._computed(side, paths) for side in (left, right)]
        known = [{path: {"$ne": None}} for path in dict.fromkeys(paths)]
        return {"$and": [*known, {"$expr": {name: both}}]}

    def _computed(self, node: ast.expr, paths: list[str]) -> Any:
        path = self._path(node)
        if path:
            paths.append(path)
            return f"${path}"
        measured = self._measured(node)
        if measured:
            paths.append(measured)
            size = {"$size": f"${measured}"}
            return {"$cond": [{"$isArray": f"${measured}"}, size, {"$strLenCP": f"${measured}"}]}
        if isinstance(node, ast.BinOp) and type(node.op) in _ARITHMETIC:
            sides = [self._computed(side, paths) for side in (node.left, node.right)]
            return {_ARITHMETIC[type(node.op)]: sides}
        return {"$literal": self._constant(node)}

    def _measured(self, node: ast.expr) -> str:
        """Return the path of `len(path)`, "" for anything else."""
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and len(node.args) == 1:
            return self._path(node.args[0]) if node.func.id == "len" else ""
        return ""

    def _path(self, node: ast.expr) -> str:
        """Return the dotted path of `d["a"]["b"]`, `d.a.b` or `d.get("a")`, else ""."""
        if isinstance(node, ast.Call):
            is_get = isinstance(node.func, ast.Attribute) and node.func.attr == "get"
            if not is_get or len(node.args) != 1 or node.keywords:
                return ""
            assert isinstance(node.func, ast.Attribute)
            outer, part = node.func.value, self._part(node.args[0])
        elif isinstance(node, ast.Subscript):
            outer, part = node.value, self._part(node.slice)
        elif isinstance(node, ast.Attribute):
            outer, part = node.value, node.attr
        else:
            return ""
        if not part:
            return ""
        if isinstance(outer, ast.Name):
            return part if outer.id == self._name else ""
        before = self._path(outer)
        return f"{before}.{part}" if before else ""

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
        """Return a value that is written out."""
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            make = _VALUES.get(node.func.id)
            if make is not None and not node.keywords:
                try:
                    return make(*map(self._constant, node.args))
                except (BSONError, OverflowError, TypeError, ValueError) as error:
                    raise LambdaError(f"{ast.unparse(node)}: {error}") from None
        try:
            return ast.literal_eval(node)
        except (TypeError, ValueError):
            raise self._refused(node) from None

    def _refused(self, node: ast.expr) -> LambdaError:
        if isinstance(node, ast.Name) and node.id != self._name:
            return LambdaError(f"{node.id} is neither the document {self._name} nor a value")
        return LambdaError(f"MongoDB's query language has nothing for: {ast.unparse(node)}")
