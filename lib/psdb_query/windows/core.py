"""The window function interface: from the columns of a sorted partition to one result per row.

Window functions never see documents, only columns: the values of the function's argument, and the
sort values and sort keys. A partition that does not fit in memory can therefore keep its documents
on disk while the functions work on the columns.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterator
from typing import Any, Final

from msgspec import Struct, field

from psdb_base.errors import Code
from psdb_base.mongodb_versions import OLDEST
from psdb_query.accumulators.core import Values
from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import Expr
from psdb_query.older_versions import check_stable_api
from psdb_query.repeated_arguments import combine_arguments
from psdb_query.sorting import Sorter
from psdb_query.windows.bounds import WHOLE_PARTITION, Bounds, Window, parse_bounds, parse_error
from psdb_query.windows.table import FUNCTIONS, OUTSIDE_API_V1, SINCE

_REPEATABLE: Final = ("$derivative", "$first", "$integral", "$last", "window")
_UNKNOWN: Final = "Window function found an unknown argument: {field}"


class Partition(Struct):
    """The columns shared by all window functions over a partition.

    Args:
        count: The number of documents.
        sort_values: Each document's value at the first sort path, if any function needs it.
        sort_keys: Each document's sort key, if any function needs it.
        preceding: The last sort value of the previous partition, if there is one.
        env: The variables of the execution.
    """

    count: int = 0
    sort_values: list[Any] = field(default_factory=list)
    sort_keys: list[bytes] = field(default_factory=list)
    preceding: list[Any] = field(default_factory=list)
    env: Env = field(default_factory=dict)

    def windows(self, bounds: Bounds) -> Iterator[Window]:
        """Yield the window of each document."""
        return bounds.windows(self.count, self.sort_values)


type Compute = Callable[[list[Any], Partition], Iterator[Any]]
"""`(argument values, partition) -> one result per document`. MISSING sets no field."""


class WindowFunction(Struct, frozen=True):
    """A compiled window function.

    Args:
        values: Evaluates the argument over a batch, or None if there is no argument.
        compute: Computes the results for one partition.
        reads: The document paths that the argument reads.
        wants_sort_values: Whether `Partition.sort_values` must be filled.
        wants_sort_keys: Whether `Partition.sort_keys` must be filled.
        lazy: Whether an error in the argument counts only if `compute` uses that document's value.
            Such a function must read its column by index.
    """

    values: Values | None
    compute: Compute
    reads: frozenset[str]
    wants_sort_values: bool = False
    wants_sort_keys: bool = False
    lazy: bool = False


class WindowContext(Struct, frozen=True):
    """The context in which a window function's argument is parsed.

    Args:
        name: The function's name, including the `$`.
        others: The sibling fields of the function in its specification, including `window`.
        sorter: The stage's `sortBy`, or None.
        sort_path: The expression for the first path of `sortBy`, or None.
        expressions: The context for compiling expressions.
    """

    name: str
    others: dict[str, Any]
    sorter: Sorter | None
    sort_path: Expr | None
    expressions: CompileContext

    def bounds(self, unexpected: str = _UNKNOWN) -> Bounds:
        """Parse the `window` field. Raises FailedToParse (9) for any other sibling field."""
        self.check_no_others(unexpected, allowed=("window",))
        if "window" not in self.others:
            return WHOLE_PARTITION
        return parse_bounds(self.others["window"], self.sorter, self.expressions)

    def check_no_others(self, unexpected: str, allowed: tuple[str, ...] = ()) -> None:
        """Raise FailedToParse (9) for sibling fields that are not in `allowed`."""
        for name in self.others:
            if name in allowed:
                continue
            if str(name) in FUNCTIONS:
                raise parse_error("Cannot specify two functions in window function spec")
            raise parse_error(unexpected.format(name=self.name, field=name))

    def check_no_window(self) -> None:
        """Raise FailedToParse (9) for a `window` or any other sibling field."""
        self.check_no_others(_UNKNOWN, allowed=("window",))
        if "window" in self.others:
            raise parse_error(f"'window' field is not allowed in {self.name}")


def without_repetitions(spec: Any) -> Any:
    """Return an output field's specification with one `window`, and each argument once.

    Only a few functions may themselves be repeated. The parsers of the others reject that.
    """
    if type(spec) is not dict:
        return spec
    return {
        str(name) if name in _REPEATABLE else name: combine_arguments(str(name), value)
        for name, value in spec.items()
    }


def compile_window_function(
    spec: Any, sorter: Sorter | None, sort_path: Expr | None, ctx: CompileContext, name: str
) -> WindowFunction:
    """Compile the output field `name`, such as `{"$sum": "$x", "window": {...}}`.

    Raises FailedToParse (9) for a malformed specification, and the function's own errors.
    """
    if type(spec) is not dict:
        raise parse_error(f"The field '{name}' must be a window function object")
    for function in spec:
        if not function.startswith("$"):
            continue
        if function not in FUNCTIONS:
            raise parse_error(f"Unrecognized window function, {function}")
        since = SINCE.get(function, OLDEST)
        is_stable = function not in OUTSIDE_API_V1
        ctx.require(
            since, f"The window function {function}", Code.FAILED_TO_PARSE, api_v1=is_stable
        )
        check_stable_api(function, ctx)
        module = importlib.import_module(f"psdb_query.windows.{FUNCTIONS[function]}")
        others = spec.copy()
        del others[function]
        context = WindowContext(function, others, sorter, sort_path, ctx)
        compiled: WindowFunction = module.FUNCTIONS[function](spec[function], context)
        return compiled
    first = next(iter(spec), "")
    raise parse_error(f"Expected a $-prefixed window function{', ' + first if first else ''}")
