"""The expression compiler, which turns aggregation expressions into closures.

`compile_expression` converts a specification to an `Expr` once, and `Expr.evaluate(doc, env)` runs
without consulting the specification again. All operators follow these rules:

- An absent result is `MISSING`, never null, unless the operator is defined to return null.
- Values are immutable by convention. A result may share structure with the document or be a reused
  constant, so code must copy a value before modifying it.
- Constant subtrees are folded at compile time (`Operator.folds`), even in dead branches. As with
  MongoDB's optimizer, their errors are raised before any document is read.
- `paths` is a superset of the paths read from the root document; `""` means the whole document.
- Operators are looked up by name in `table`, and each family's module is imported on first use.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache
from typing import Any, Final, cast

from bson.decimal128 import Decimal128
from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import MISSING, UNDEFINED
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import LATEST, OLDEST, Version
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import (
    CHUNK,
    TooLongError,
    counting,
    pace,
    paced,
    with_pause_points,
)
from psdb_query import older_versions, steps
from psdb_query.context import SCRIPT, SLOT_BASED, VOLATILE, CompileContext, Env, Evaluate
from psdb_query.dependencies import RANDOM
from psdb_query.describe import text_of, type_name
from psdb_query.expressions import table
from psdb_query.repeated_arguments import combine_arguments
from psdb_query.sizes import check_expanded, checked_text, repeats

EMPTY: Final[frozenset[str]] = frozenset()
WHOLE_DOCUMENT: Final[frozenset[str]] = frozenset(("",))
_OPERANDS_PER_COUNT: Final = 64
_UNCOUNTED_MAX: Final = 256
FOLD_STEPS_MAX: Final = 100_000
"""The step budget for constant folding. Costlier expressions are evaluated at run time."""
PATH_PARTS_MAX: Final = 200
"""The maximum number of components in a field path."""
_DOLLAR_NAMES: Final = frozenset(("$db", "$id", "$ref"))
"""The only `$` names allowed in a path: the fields of a DBRef."""

ARRAY_LITERAL: Final = "array"
CONSTANT: Final = "constant"
FIELD_PATH: Final = "path"
OBJECT_LITERAL: Final = "object"
VARIABLE: Final = "variable"
"""The values of `Expr.operator` for syntax other than operators."""


class Expr(Struct, frozen=True):
    """A compiled expression.

    Args:
        evaluate: `(current document, environment) -> value or MISSING`. May raise MongoError.
        is_constant: Whether the result is `value` for every document and environment.
        paths: The dotted paths read from the root document; `""` means the whole document.
        value: The constant value, if there is one.
        path: The dotted path, if the expression is a plain field path of the current document.
        variables: The free variables read from the environment (`NOW`, user variables).
        operator, argument, operands: The syntax tree, from which `psdb_query.columnar` evaluates
            whole batches. `argument` is the operator's specification, or the parts of a path.
        function: Computes the result from the values of the operands, if that is possible.
        uncounted: The nodes of the tree whose evaluation counts no steps toward a pause.
        has_collation: Whether the operator was compiled with a collation.
        version: The version of MongoDB whose answers the operator gives.
    """

    evaluate: Evaluate
    is_constant: bool = False
    paths: frozenset[str] = EMPTY
    value: Any = MISSING
    path: str | None = None
    variables: frozenset[str] = field(default=EMPTY)
    operator: str = ""
    argument: Any = None
    operands: tuple[Expr, ...] = ()
    function: Callable[..., Any] | None = None
    uncounted: int = 1
    has_collation: bool = False
    version: Version = LATEST


class Operator(Struct, frozen=True):
    """An entry in an operator table.

    Args:
        compile: `(argument, context) -> Expr`. Sets `is_constant` if all operands are constant.
        folds: Whether the operator may be constant-folded.
        depends_on: If it may not, the reason; see `psdb_query.dependencies`.
        api_v1: Whether the operator is part of Stable API version 1.
        since: The first of the supported versions of MongoDB that has it.
    """

    compile: Callable[[Any, CompileContext], Expr]
    folds: bool = True
    api_v1: bool = True
    since: Version = OLDEST
    depends_on: str = RANDOM


def compile_expression(spec: Any, ctx: CompileContext) -> Expr:
    """Compile any expression: a field path, operator, object, array or constant.

    Raises MongoDB's error for a malformed expression, and any error from constant folding.
    """
    pace(4)
    kind = type(spec)
    if kind is str:
        if spec.startswith("$"):
            return compile_path(spec, ctx)
    elif kind is dict:
        for name in spec:
            if name.startswith("$"):
                operator, argument = _operator_of(spec, ctx)
                expr = operator.compile(argument, ctx)
                if expr.operands and not expr.operator:  # otherwise it reduced to an operand
                    expr = replace(
                        expr,
                        operator=name,
                        argument=argument,
                        has_collation=bool(ctx.collation),
                        version=ctx.version,
                    )
                if not operator.folds:
                    expr = replace(expr, variables=expr.variables | {VOLATILE, operator.depends_on})
                    ctx.report(expr.variables)
                return _folded(expr, ctx, folds=operator.folds) if expr.is_constant else expr
            break
        return _compile_object(spec, ctx)
    elif kind is list:
        return _compile_array(spec, ctx)
    return constant(spec)


def constant(value: Any) -> Expr:
    """Return an expression that always evaluates to `value`, which may be MISSING."""
    if type(value) is str:
        checked_text(value)
    return Expr(lambda _doc, _env: value, is_constant=True, value=value, operator=CONSTANT)


def derive(
    evaluate: Evaluate, operands: Iterable[Expr], operator: str = "", argument: Any = None
) -> Expr:
    """Build an expression with the dependencies of its operands; constant if they all are."""
    operands = tuple(operands)
    if len(operands) == 1:
        (only,) = operands
        is_constant, uncounted = only.is_constant, only.uncounted + 1
        paths, variables = only.paths, only.variables
    else:
        is_constant, uncounted = True, 1
        all_paths: set[str] = set()
        all_variables: set[str] = set()
        for operand in operands if len(operands) <= _OPERANDS_PER_COUNT else paced(operands):
            is_constant = is_constant and operand.is_constant
            uncounted += operand.uncounted
            all_paths |= operand.paths
            all_variables |= operand.variables
        paths, variables = frozenset(all_paths), frozenset(all_variables)
    if uncounted > _UNCOUNTED_MAX:
        evaluate, uncounted = counting(evaluate, uncounted), 0
    return Expr(
        evaluate, is_constant, paths, MISSING, None, variables, operator, argument, operands, None,
        uncounted,
    )  # fmt: skip


def applying(function: Callable[..., Any], evaluate: Evaluate, operands: Iterable[Expr]) -> Expr:
    """Like `derive`, for an `evaluate` that just calls `function` on the operands' values."""
    return replace(derive(evaluate, operands), function=function)


def mark_slow(expr: Expr, ctx: CompileContext) -> Expr:
    """Mark an expression as potentially slow for a single document."""
    if ctx.javascript is not None and not expr.is_constant:
        ctx.javascript.may_be_slow = True
    return replace(expr, variables=expr.variables | {SCRIPT})


def _operator_of(spec: dict[str, Any], ctx: CompileContext) -> tuple[Operator, Any]:
    if len(spec) != 1:
        raise MongoError(
            15983,
            f"An object representing an expression must have exactly one field: {text_of(spec)}",
        )
    ((name, argument),) = spec.items()
    operator = find_operator(name)
    if ctx.api_strict or ctx.syntax is not LATEST:
        ctx.require(operator.since, name, Code.INVALID_PIPELINE_OPERATOR, api_v1=operator.api_v1)
        older_versions.check_argument(name, argument, ctx)
    return operator, combine_arguments(name, argument)


@cache
def find_operator(name: str) -> Operator:
    """Look up an operator, importing its module if necessary.

    Raises InvalidPipelineOperator (168) for an unknown name, and NotImplemented (238) for a known
    but unsupported one.
    """
    family = table.OPERATORS.get(name, "")
    if family == "":
        raise MongoError(Code.INVALID_PIPELINE_OPERATOR, f"Unrecognized expression '{name}'")
    if family is not None:
        operators = importlib.import_module(f"psdb_query.expressions.{family}").OPERATORS
        return cast("Operator", operators[name])
    raise MongoError(Code.NOT_IMPLEMENTED, f"The expression '{name}' is not supported")


def _compile_object(spec: dict[str, Any], ctx: CompileContext) -> Expr:
    for name in paced(spec):
        check_field_name(name)
        if type(name) is RepeatedName:
            message = f"duplicate field name specified in object literal: {text_of(spec)}"
            raise MongoError(16406, message)
    operands = {name: compile_expression(value, ctx) for name, value in spec.items()}
    evaluates = with_pause_points([operand.evaluate for operand in operands.values()])
    pairs = list(zip(operands, evaluates, strict=True))

    def build(doc: Any, env: Env) -> Any:
        result = {}
        for name, evaluate in pairs:
            value = evaluate(doc, env)
            if value is not MISSING:
                result[name] = value
        return result

    checked = _with_size_check(build, spec)
    return _folded(derive(checked, operands.values(), OBJECT_LITERAL, spec), ctx)


def _compile_array(spec: list[Any], ctx: CompileContext) -> Expr:
    operands = with_counts([compile_expression(value, ctx) for value in spec])
    evaluates = [operand.evaluate for operand in operands]

    def build(doc: Any, env: Env) -> Any:
        return [
            None if (value := evaluate(doc, env)) is MISSING else value for evaluate in evaluates
        ]

    return _folded(derive(_with_size_check(build, spec), operands, ARRAY_LITERAL), ctx)


def _with_size_check(build: Evaluate, spec: Any) -> Evaluate:
    """Add a size check to a literal that embeds the same value more than once.

    Repeated embedding doubles a value each time. Structural sharing keeps it small in memory, but
    its encoded size is unbounded.
    """
    if not repeats(spec):
        return build

    def build_and_check(doc: Any, env: Env) -> Any:
        value = build(doc, env)
        check_expanded(value, "An object or array expression")
        return value

    return build_and_check


def _folded(expr: Expr, ctx: CompileContext, *, folds: bool = True) -> Expr:
    if not expr.is_constant:
        return expr
    if folds and ctx.fold:
        try:
            if SCRIPT not in expr.variables:
                return constant(expr.evaluate({}, {}))
            with steps.limited(FOLD_STEPS_MAX):
                return constant(expr.evaluate({}, {}))
        except TooLongError:
            if ctx.javascript is not None:
                ctx.javascript.may_be_slow = True
        except MongoError:
            if ctx.fold_raises:
                raise
    return replace(expr, is_constant=False)


# Field paths and variables.


def check_field_name(name: str) -> None:
    """Validate one component of a field path, or a key of an object expression."""
    if not name:
        raise _bad_field_name(15998, "be empty strings.")
    if name.startswith("$") and name not in _DOLLAR_NAMES:
        raise _bad_field_name(16410, f"start with '$', given '{name}'.")
    if "\0" in name:
        raise _bad_field_name(16411, f"contain '{name}'.")
    if "." in name:
        raise _bad_field_name(16412, f"contain '.', given '{name}'.")


def _bad_field_name(code: int, restriction: str) -> MongoError:
    return MongoError(
        code,
        "Consider using $getField or $setField for a field path with '.' or '$'. :: caused by :: "
        f"FieldPath field names may not {restriction}",
    )


def split_path(path: str) -> tuple[str, ...]:
    """Split a dotted path (without the leading `$`) into validated components.

    Raises Location40352 if it is empty, Location40353 for a trailing dot, Overflow (15) if it is
    too long, and the errors of `check_field_name`.
    """
    if not path:
        raise MongoError(40352, "FieldPath cannot be constructed with empty string")
    if path.endswith("."):
        raise MongoError(40353, "FieldPath must not end with a '.'.")
    parts = tuple(path.split("."))
    for part in paced(parts):
        check_field_name(part)
    if len(parts) > PATH_PARTS_MAX:
        raise too_long()
    return parts


def too_long() -> MongoError:
    """Return the error for a field path with too many components."""
    return MongoError(Code.OVERFLOW, "FieldPath is too long")


def compile_path(text: str, ctx: CompileContext) -> Expr:
    """Compile `"$a.b"` or `"$$variable.b"`.

    Raises Location16872 for a lone `$`, FailedToParse (9) for an invalid variable name,
    Location17276 for an undefined variable, and the errors of `split_path`.
    """
    if len(text) < 2:
        raise MongoError(16872, "'$' by itself is not a valid FieldPath")
    if text[1] == "$":
        return _compile_variable(text[2:], ctx)
    compile_field = _cached_field_path if len(text) <= _CACHED_PATH_MAX else _field_path
    return compile_field(text[1:], ctx.current_rebound)


def _field_path(path: str, is_rebound: bool) -> Expr:
    parts = split_path(path)
    if len(parts) == PATH_PARTS_MAX:  # the implicit `CURRENT` counts as a component
        raise too_long()
    return _current_path(parts, is_rebound=is_rebound)


_CACHED_PATH_MAX: Final = 100
_cached_field_path: Final = lru_cache(maxsize=1024)(_field_path)
"""Even queries of a new shape mostly name fields that earlier ones have named."""


def _current_path(parts: tuple[str, ...], *, is_rebound: bool) -> Expr:
    path = ".".join(parts)
    if is_rebound:
        walk = walker(parts)
        return Expr(lambda doc, _env: walk(doc), paths=EMPTY, path=path)
    return Expr(
        document_path(parts),
        paths=frozenset((path,)),
        path=path,
        operator=FIELD_PATH,
        argument=parts,
    )


def document_path(parts: tuple[str, ...]) -> Evaluate:
    """Return an evaluator that reads a path from the current document.

    The path maps over intermediate arrays, producing an array of the values in their documents. A
    numeric component is always a field name, never an array index.
    """
    first = parts[0]
    if len(parts) == 1:
        return lambda doc, _env: doc.get(first, MISSING)
    if len(parts) == 2:
        second = parts[1]

        def read_two(doc: Any, _env: Env) -> Any:
            value = doc.get(first, MISSING)
            kind = type(value)
            if kind is dict:
                return value.get(second, MISSING)
            if kind is list:
                return [e[second] for e in value if type(e) is dict and second in e]
            return MISSING

        return read_two
    walk = walker(parts)
    return lambda doc, _env: walk(doc)


def walker(parts: Sequence[str]) -> Callable[[Any], Any]:
    """Return a function that follows `parts` from any value, mapping over arrays of documents."""
    rest = tuple(parts)

    def walk(value: Any) -> Any:
        return walk_path(value, rest, 0)

    return walk


def walk_path(value: Any, parts: tuple[str, ...], start: int) -> Any:
    """Follow `parts[start:]` from `value`. Return MISSING if the path does not exist."""
    count = len(parts)
    while start < count:
        kind = type(value)
        if kind is dict:
            value = value.get(parts[start], MISSING)
            start += 1
        elif kind is list:
            found = (walk_path(e, parts, start) for e in paced(value) if type(e) is dict)
            return [e for e in found if e is not MISSING]
        else:
            return MISSING
    return value


def _compile_variable(text: str, ctx: CompileContext) -> Expr:
    name, _, rest = text.partition(".")
    check_readable_name(name)
    if name == "IDX":
        ctx.require(Version.V8_3, "$$IDX", 17276)
    if name not in ctx.variables and name not in table.SYSTEM_VARIABLES:
        raise MongoError(17276, f"Use of undefined variable: {name}")
    if text.endswith("."):
        raise MongoError(40353, "FieldPath must not end with a '.'.")
    parts = split_path(rest) if "." in text else ()
    if name == "CURRENT":
        return (
            _current_path(parts, is_rebound=ctx.current_rebound) if parts else _whole_current(ctx)
        )
    if name == "ROOT":
        return _root_path(parts, ctx)
    if name == "REMOVE":
        return constant(MISSING)
    ctx.report((name,))
    if name in ctx.variables:
        return _variable_path(name, parts)
    return _system_variable(name, parts)


def _whole_current(ctx: CompileContext) -> Expr:
    if ctx.current_rebound:
        return Expr(lambda doc, _env: doc)
    return Expr(lambda doc, _env: doc, paths=WHOLE_DOCUMENT, operator=FIELD_PATH, argument=())


def _root_path(parts: tuple[str, ...], ctx: CompileContext) -> Expr:
    paths = frozenset((".".join(parts),)) if parts else WHOLE_DOCUMENT
    if not ctx.current_rebound:
        return (
            _current_path(parts, is_rebound=ctx.current_rebound) if parts else _whole_current(ctx)
        )
    walk = walker(parts)
    return Expr(lambda _doc, env: walk(env["ROOT"]), paths=paths)


def _variable_path(name: str, parts: tuple[str, ...]) -> Expr:
    def read_path(_doc: Any, env: Env) -> Any:
        value = env[name]
        if type(value) is dict and len(parts) == 1:
            return value.get(parts[0], MISSING)
        return walk_path(value, parts, 0)

    read = read_path if parts else lambda _doc, env: env[name]
    return Expr(read, variables=frozenset((name,)), operator=VARIABLE, argument=(name, parts))


def _system_variable(name: str, parts: tuple[str, ...]) -> Expr:
    if not table.SYSTEM_VARIABLES[name]:
        raise MongoError(
            6347902, f"Can't access $${name} without a $search stage earlier in the pipeline"
        )

    def read(_doc: Any, env: Env) -> Any:
        if name not in env:
            raise MongoError(51144, f"Builtin variable '$${name}' is not available")
        return walk_path(env[name], parts, 0)

    return Expr(read, variables=frozenset((name,)))


def check_readable_name(name: str) -> None:
    """Raise FailedToParse (9) if a referenced variable name is invalid."""
    _check_name(name, capitals=True)


def check_user_variable(name: str) -> None:
    """Validate a name that a user binds. Only `CURRENT` may begin with an uppercase letter."""
    if name != "CURRENT":
        _check_name(name, capitals=False)


def _check_name(name: str, *, capitals: bool) -> None:
    if not name:
        raise MongoError(Code.FAILED_TO_PARSE, "empty variable names are not allowed")
    first = name[0]
    if first.isascii() and not (first.islower() or (capitals and first.isupper())):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"'{name}' starts with an invalid character for a user variable name",
        )
    for letter in name:
        if letter.isascii() and not (letter.isalnum() or letter == "_"):
            raise MongoError(
                Code.FAILED_TO_PARSE,
                f"'{name}' contains an invalid character for a variable name: '{letter}'",
            )


# Operands.


def compile_args(
    spec: Any, ctx: CompileContext, name: str, least: int = 0, most: int | None = None
) -> list[Expr]:
    """Compile positional operands. A specification that is not an array is a single operand.

    A wrong operand count raises Location16020 for fixed arity and Location28667 otherwise.
    """
    operands = spec if type(spec) is list else [spec]
    count = len(operands)
    if least == most and count != least:
        raise MongoError(
            16020, f"Expression {name} takes exactly {least} arguments. {count} were passed in."
        )
    if count < least or (most is not None and count > most):
        limit = "no limit" if most is None else str(most)
        raise MongoError(
            28667,
            f"Expression {name} takes at least {least} arguments, and at most {limit}, "
            f"but {count} were passed in.",
        )
    compiled = []
    for operand in operands:  # a comprehension would add a frame to each level of nesting
        compiled.append(compile_expression(operand, ctx))  # noqa: PERF401
    return compiled if count <= _OPERANDS_PER_COUNT else with_counts(compiled)


def with_counts(operands: list[Expr]) -> list[Expr]:
    """Make some of many operands count steps, so that a loop over them has pause points."""
    if len(operands) > CHUNK:
        retain(operands)  # constant folding would free them all at once
    for at in range(_OPERANDS_PER_COUNT, len(operands), _OPERANDS_PER_COUNT):
        operand = operands[at]
        operands[at] = replace(operand, evaluate=counting(operand.evaluate, _OPERANDS_PER_COUNT))
    return operands


def commutative(name: str, build: Callable[[list[Expr], CompileContext], Expr]) -> Operator:
    """Build a commutative operator, whose constant operands are moved to the end.

    Multiple constants are folded into one, so their errors are reported first.
    """

    def compile_commutative(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name)
        constants = [operand for operand in operands if operand.is_constant]
        if ctx.fold and constants and len(constants) < len(operands):
            if len(constants) > 1:
                constants = [constant(build(constants, ctx).evaluate({}, {}))]
            operands = [operand for operand in operands if not operand.is_constant] + constants
        return build(operands, ctx)

    return Operator(compile_commutative)


def unary(name: str, function: Callable[[Any], Any], *, folds: bool = True) -> Operator:
    """Build a unary operator that computes `function(value)`."""

    def compile_unary(spec: Any, ctx: CompileContext) -> Expr:
        (operand,) = compile_args(spec, ctx, name, 1, 1)
        inner = operand.evaluate
        return applying(function, lambda doc, env: function(inner(doc, env)), (operand,))

    return Operator(compile_unary, folds)


def whole_operand(function: Callable[[Any], Any]) -> Operator:
    """Build a unary operator that treats an array as its operand, not as a list of operands."""

    def compile_whole(spec: Any, ctx: CompileContext) -> Expr:
        operand = compile_expression(spec, ctx)
        inner = operand.evaluate
        return applying(function, lambda doc, env: function(inner(doc, env)), (operand,))

    return Operator(compile_whole)


def binary(name: str, function: Callable[[Any, Any], Any], *, folds: bool = True) -> Operator:
    """Build a binary operator that evaluates both operands and computes `function(a, b)`."""

    def compile_binary(spec: Any, ctx: CompileContext) -> Expr:
        left, right = compile_args(spec, ctx, name, 2, 2)
        first, second, value = left.evaluate, right.evaluate, right.value
        if right.operator == CONSTANT:
            return applying(
                function, lambda doc, env: function(first(doc, env), value), (left, right)
            )
        return applying(
            function, lambda doc, env: function(first(doc, env), second(doc, env)), (left, right)
        )

    return Operator(compile_binary, folds)


def nary(
    name: str,
    function: Callable[[list[Any]], Any],
    least: int = 0,
    most: int | None = None,
    *,
    folds: bool = True,
) -> Operator:
    """Build an operator that evaluates all operands in order and computes `function(values)`."""

    def compile_nary(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name, least, most)
        evaluates = [operand.evaluate for operand in operands]
        return applying(
            lambda *values: function(list(values)),
            lambda doc, env: function([evaluate(doc, env) for evaluate in evaluates]),
            operands,
        )

    return Operator(compile_nary, folds)


ErrorTemplate = tuple[int, str]
"""An error code and a message template using `{name}`, `{field}`, `{type}` and `{value}`."""


class NamedOperands(Struct, frozen=True):
    """The schema of an operator's named operands, as in `{$trim: {input: ..., chars: ...}}`.

    Args:
        name: The operator's name, including the `$`.
        required: The required fields.
        optional: The optional fields.
        not_object: The error for an argument that is not an object.
        unknown: The error for a field that is neither required nor optional.
        missing: The error for each missing required field; the key `""` gives the default.
        order: The order in which to compile the operands, after the field names are validated. If
            it is empty, operands are compiled as they are read, so the first error in the
            specification is reported.
    """

    name: str
    required: tuple[str, ...]
    optional: tuple[str, ...] = ()
    not_object: ErrorTemplate = (9, "{name} only supports an object as its argument")
    unknown: ErrorTemplate = (9, "{name} found an unknown argument: {field}")
    missing: Mapping[str, ErrorTemplate] = field(
        default_factory=lambda: {"": (9, "{name} requires '{field}' to be specified")}
    )
    order: tuple[str, ...] = ()

    @classmethod
    def standard(
        cls, name: str, required: tuple[str, ...], optional: tuple[str, ...] = ()
    ) -> NamedOperands:
        """Return a schema with the errors that `$convert` and MongoDB's newer operators share."""
        return cls(
            name,
            required,
            optional,
            not_object=(9, "{name} expects an object of named arguments but found: {type}"),
            missing={"": (9, "Missing '{field}' parameter to {name}")},
        )

    def error(self, template: ErrorTemplate, name: str = "", value: Any = None) -> MongoError:
        """Build an error from a template."""
        code, message = template
        rendered = text_of(value) if "{value}" in message else ""
        return MongoError(
            code, message.format(name=self.name, field=name, type=type_name(value), value=rendered)
        )

    def read(self, spec: Any) -> Iterator[tuple[str, Any]]:
        """Yield the uncompiled operands. Missing fields are reported after the last one."""
        if type(spec) is not dict:
            raise self.error(self.not_object, value=spec)
        for name, value in spec.items():
            if name not in self.required and name not in self.optional:
                raise self.error(self.unknown, name, value)
            yield str(name), value
        for name in self.required:
            if name not in spec:
                raise self.error(self.missing.get(name) or self.missing[""], name)

    def check(self, spec: Any) -> dict[str, Any]:
        """Validate the field names and return the uncompiled operands."""
        return dict(self.read(spec))


def compile_named(spec: Any, ctx: CompileContext, fields: NamedOperands) -> dict[str, Expr]:
    """Compile named operands; absent optional ones are absent from the result."""
    specs: Iterable[tuple[str, Any]] = fields.read(spec)
    if fields.order:
        operands = dict(specs)
        specs = [(name, operands[name]) for name in fields.order if name in operands]
    compiled = {}
    for name, value in specs:  # a comprehension would add a frame to each level of nesting
        compiled[name] = compile_expression(value, ctx)
    return compiled


def parsed_operand[T](
    operands: Mapping[str, Expr], name: str, parse: Callable[[Any], T], default: T
) -> Callable[[Any, Env], T | None]:
    """Return an evaluator for a parsed operand: `default` if it is absent, None if it is nullish.

    If this operand is constant but others are not, it is parsed immediately. An invalid constant
    then fails before any document is read or any other operand is checked.
    """
    operand = operands.get(name)
    if operand is None:
        return lambda _doc, _env: default
    if operand.is_constant and not all(other.is_constant for other in operands.values()):
        parsed = None if is_nullish(operand.value) else parse(operand.value)
        return lambda _doc, _env: parsed
    read = operand.evaluate

    def read_and_parse(doc: Any, env: Env) -> T | None:
        value = read(doc, env)
        return None if is_nullish(value) else parse(value)

    return read_and_parse


def named(
    fields: NamedOperands,
    function: Callable[..., Any],
    *,
    folds: bool = True,
    absent: Any = MISSING,
) -> Operator:
    """Build an operator that calls `function` with the required, then the optional operands.

    An omitted optional operand is passed as `absent`.
    """
    order = fields.required + fields.optional

    def compile_all(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        evaluates = [operands.get(name, constant(absent)).evaluate for name in order]
        return derive(
            lambda doc, env: function(*[evaluate(doc, env) for evaluate in evaluates]),
            operands.values(),
        )

    return Operator(compile_all, folds)


# Values.


def is_nullish(value: Any) -> bool:
    """Return whether a value is missing, null or undefined."""
    return value is None or value is MISSING or value is UNDEFINED


def null_or_raise(error: MongoError, remaining: Iterable[Evaluate], doc: Any, env: Env) -> Any:
    """Raise the error for an operand of the wrong type, unless a later operand overrides it.

    The slot-based engine returns null if any operand is nullish, whatever the others are.
    """
    if SLOT_BASED in env and any(is_nullish(evaluate(doc, env)) for evaluate in remaining):
        return None
    raise error


def truthy(value: Any) -> bool:
    """Coerce to a boolean as MongoDB does: null, missing, undefined and zero are false."""
    if type(value) is bool:
        return value
    if not value:  # empty strings, objects, arrays and bytes are falsy only in Python
        return not (value is None or value is MISSING or isinstance(value, (int, float)))
    if value is UNDEFINED:
        return False
    if type(value) is Decimal128:
        return not value.to_decimal().is_zero()
    return True
