"""The parser for operator-style updates, which builds the update tree of `nodes`."""

from __future__ import annotations

import re
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext
from psdb_query.describe import text_of, type_name
from psdb_query.filters.restricted import compile_restricted
from psdb_query.updates.context import ParseContext, is_array_filter
from psdb_query.updates.fields import RenameSource
from psdb_query.updates.nodes import ArrayNode, ElementTest, Leaf, Node, ObjectNode, Path
from psdb_query.updates.state import dotted, element_text
from psdb_query.updates.table import MODIFIERS, Modifier

_PATH_PARTS_MAX: Final = 255


def parse_operators(
    spec: Document, ctx: CompileContext, array_filters: list[Document] | None
) -> ObjectNode:
    """Parse an update such as `{$set: {...}}` together with its array filters.

    Raises:
        MongoError: FailedToParse (9) for an unknown operator, a non-object argument or an unused
            array filter; ConflictingUpdateOperators (40); EmptyFieldName (56); BadValue (2) or
            TypeMismatch (14) for an invalid operand.
    """
    context = ParseContext(ctx, parse_array_filters(array_filters or [], ctx))
    root = ObjectNode()
    for name, operand in spec.items():
        modifier = _modifier(str(name), operand)
        for field, value in paced(operand.items(), 4):
            _add(root, modifier, str(field), value, context)
    for identifier in context.tests:
        if identifier not in context.used:
            raise MongoError(
                Code.FAILED_TO_PARSE,
                f"The array filter for identifier '{identifier}' was not used in the update "
                f"{text_of(spec)}",
            )
    return root


def _modifier(name: str, operand: Any) -> Modifier:
    modifier = MODIFIERS.get(name)
    if modifier is None:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"Unknown modifier: {name}. Expected a valid update modifier or pipeline-style "
            "update specified as an array",
        )
    if operand.__class__ is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"Modifiers operate on fields but we found type {type_name(operand)} instead. "
            f"For example: {{$mod: {{<field>: ...}}}} not {{{element_text(name, operand)}}}",
        )
    return modifier


def _add(
    root: ObjectNode, modifier: Modifier, field: str, value: Any, context: ParseContext
) -> None:
    path = split_update_path(field)
    if not modifier.renames:
        _insert_leaf(root, path, lambda: modifier.make(field, value, context), context)
        return
    _insert_leaf(root, path, RenameSource, context)
    if value.__class__ is not str:
        raise MongoError(
            Code.BAD_VALUE,
            f"The 'to' field for $rename must be a string: {element_text(field, value)}",
        )
    _insert_leaf(
        root, split_update_path(value), lambda: modifier.make(field, value, context), context
    )


def split_update_path(field: str) -> Path:
    """Split a path.

    Raises EmptyFieldName (56), BadValue (2) for a misplaced `$`, or Location10396001 if it is too
    long.
    """
    if not field:
        raise MongoError(Code.EMPTY_FIELD_NAME, "An empty update path is not valid.")
    if field.count(".") >= _PATH_PARTS_MAX:
        raise MongoError(10396001, f"Field paths cannot contain more than {_PATH_PARTS_MAX} '.'")
    path = tuple(field.split("."))
    if "" in path:
        raise MongoError(
            Code.EMPTY_FIELD_NAME,
            f"The update path '{field}' contains an empty field name, which is not allowed.",
        )
    if path.count("$") > 1:
        raise MongoError(
            Code.BAD_VALUE, f"Too many positional (i.e. '$') elements found in path '{field}'"
        )
    if path[0] == "$":
        raise MongoError(
            Code.BAD_VALUE,
            f"Cannot have positional (i.e. '$') element in the first position in path '{field}'",
        )
    return path


def _insert_leaf(root: ObjectNode, path: Path, make: Any, context: ParseContext) -> None:
    """Insert a leaf at the end of a path, creating the intermediate nodes."""
    leaf: Leaf = make()
    node: ObjectNode | ArrayNode = root
    for at, part in enumerate(path[:-1]):
        child = _child(node, _child_name(path, at, context))
        wants_array = is_array_filter(path[at + 1])
        if child is None:
            child = ArrayNode(context.tests) if wants_array else ObjectNode()
            _put_child(node, _child_name(path, at, context), child)
        elif not isinstance(child, ArrayNode if wants_array else ObjectNode):
            _conflict(path, at + 1)
        assert not isinstance(child, Leaf), part
        node = child
    last = _child_name(path, len(path) - 1, context)
    if _child(node, last) is not None:
        _conflict(path, len(path))
    _put_child(node, last, leaf)


def _child_name(path: Path, at: int, context: ParseContext) -> str:
    """Return the child name for a path component, and validate any array filter identifier."""
    part = path[at]
    if not is_array_filter(part):
        return part
    if at == 0:
        raise MongoError(
            Code.BAD_VALUE,
            "Cannot have array filter identifier (i.e. '$[<id>]') element in the first position "
            f"in path '{dotted(path)}'",
        )
    identifier = part[2:-1]
    if identifier:
        if identifier not in context.tests:
            raise MongoError(
                Code.BAD_VALUE,
                f"No array filter found for identifier '{identifier}' in path '{dotted(path)}'",
            )
        context.used.add(identifier)
    return identifier


def _child(node: ObjectNode | ArrayNode, name: str) -> Node | None:
    if name == "$" and isinstance(node, ObjectNode):
        return node.positional
    return node.children.get(name)


def _put_child(node: ObjectNode | ArrayNode, name: str, child: Node) -> None:
    if name == "$" and isinstance(node, ObjectNode):
        node.positional = child
    else:
        node.children[name] = child


def _conflict(path: Path, count: int) -> None:
    raise MongoError(
        Code.CONFLICTING_UPDATE_OPERATORS,
        f"Updating the path '{dotted(path)}' would create a conflict at '{dotted(path[:count])}'",
    )


# Array filters

_IDENTIFIER: Final = re.compile(r"[a-z][a-zA-Z0-9]*\Z")


def parse_array_filters(specs: list[Document], ctx: CompileContext) -> dict[str, ElementTest]:
    """Compile array filters by identifier. Raises FailedToParse (9) or BadValue (2)."""
    tests: dict[str, ElementTest] = retain({})  # first, because only a few values are retained
    for spec in paced(specs, 30):
        name = _identifier_of(spec)
        if not name:
            raise MongoError(
                Code.FAILED_TO_PARSE,
                "Cannot use an expression without a top-level field name in arrayFilters",
            )
        if name in tests:
            raise MongoError(
                Code.FAILED_TO_PARSE,
                f"Found multiple array filters with the same top-level field name {name}",
            )
        tests[name] = _element_test(spec, name, ctx)
    return tests


def _element_test(spec: Document, name: str, ctx: CompileContext) -> ElementTest:
    try:
        matches = compile_restricted(spec, ctx).matches
    except MongoError as error:
        raise _within_array_filter(error.code, error.message) from error
    return lambda element, env: matches({name: element}, env)


def _within_array_filter(code: int, message: str) -> MongoError:
    return MongoError(code, f"Error parsing array filter :: caused by :: {message}")


def _identifier_of(spec: Any) -> str:
    """Return the single top-level field name of an array filter, or `""` if it has none."""
    names: list[str] = []
    _collect_names(spec, names)
    distinct = list(dict.fromkeys(names))
    if len(distinct) > 1:
        raise _within_array_filter(
            Code.FAILED_TO_PARSE,
            f"Expected a single top-level field name, found '{distinct[0]}' and '{distinct[1]}'",
        )
    if not distinct:
        return ""
    if _IDENTIFIER.match(distinct[0]) is None:
        raise _within_array_filter(
            Code.BAD_VALUE,
            "The top-level field name must be an alphanumeric string beginning with a lowercase "
            f"letter, found '{distinct[0]}'",
        )
    return distinct[0]


def _is_constant(condition: Any) -> bool:
    """Return whether a condition is `{$all: []}` or its negation, which refers to no field."""
    if condition.__class__ is not dict or len(condition) != 1:
        return False
    return condition.get("$all") == [] or _is_constant(condition.get("$not"))


def _collect_names(spec: Any, names: list[str]) -> None:
    for name, value in spec.items():
        if not name.startswith("$"):
            if not _is_constant(value):
                names.append(name.split(".", 1)[0])
        elif name in ("$and", "$nor", "$or") and value.__class__ is list:
            for child in value:
                if child.__class__ is dict:
                    _collect_names(child, names)
        elif name in ("$expr", "$jsonSchema", "$text", "$where"):
            query_only = name in ("$text", "$where")
            raise _within_array_filter(
                Code.BAD_VALUE if query_only else Code.QUERY_FEATURE_NOT_ALLOWED,
                f"{name} is not allowed in this context",
            )
