"""Figures in Prometheus' text format, under the names of Percona's `mongodb_exporter`.

A name is the figure's path in `serverStatus` or `replSetGetStatus`, with a few parts shortened.
Where the last part of a path is one of a kind, it is a label.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.values import Document

_SHORT: Final = {"serverStatus": "ss", "replSetGetStatus": "rs"}
_KINDS: Final = {
    "serverStatus.asserts": "assert_type",
    "serverStatus.connections": "conn_type",
    "serverStatus.globalLock.currentQueue": "count_type",
    "serverStatus.metrics.commands": "cmd_name",
    "serverStatus.metrics.cursor.open": "csr_type",
    "serverStatus.metrics.document": "doc_op_type",
    "serverStatus.opcounters": "legacy_op_type",
    "serverStatus.opcountersRepl": "legacy_op_type",
}
"""Paths whose parts are labels of one figure."""
_LATENCIES: Final = "serverStatus.opLatencies"
_SPECIAL: Final = re.compile(r"[^a-zA-Z0-9]+")

Labels = Mapping[str, str]


def exposition(data: Document, labels: Labels) -> str:
    """Return the text of a scrape.

    Args:
        data: `serverStatus` and what else there is, by these names.
        labels: What every figure gets.

    """
    lines: dict[str, list[str]] = {"mongodb_up": [_line("mongodb_up", labels, 1.0)]}
    for path, value, found in _figures("", data, labels):
        name, label = _named(path)
        lines.setdefault(name, []).append(_line(name, {**found, **label}, value))
    return "".join(
        f"# TYPE {name} untyped\n" + "".join(rows) for name, rows in sorted(lines.items())
    )


def _figures(path: str, document: Document, labels: Labels) -> Iterator[tuple[str, float, Labels]]:
    for name, value in document.items():
        inner = f"{path}.{name}" if path else name
        if type(value) is dict:
            yield from _figures(inner, value, labels)
        elif type(value) is list:
            for one in value:
                if type(one) is dict and "name" in one:
                    member = {"member_idx": one["name"], "member_state": one.get("stateStr", "")}
                    yield from _figures(inner, one, {**labels, **member})
        else:
            number = _number(value)
            if number is not None:
                yield inner, number, labels


def _number(value: Any) -> float | None:
    if isinstance(value, Timestamp):
        return float(value.time)
    if isinstance(value, bool | int | float | DatetimeMS):
        return float(int(value) if isinstance(value, DatetimeMS) else value)
    return None


def _named(path: str) -> tuple[str, Labels]:
    """Return the exporter's name of a figure, and the label that its path stands for."""
    outer, _, last = path.rpartition(".")
    if outer in _KINDS:
        return _name(outer), {_KINDS[outer]: last}
    if outer.startswith(f"{_LATENCIES}."):
        return _name(f"{_LATENCIES}.{last}"), {"op_type": outer.rpartition(".")[2]}
    return _name(path), {}


def _name(path: str) -> str:
    first, dot, rest = path.partition(".")
    return "mongodb_" + _SPECIAL.sub("_", f"{_SHORT.get(first, first)}{dot}{rest}").strip("_")


def _line(name: str, labels: Labels, value: float) -> str:
    text = ",".join(f'{key}="{_escaped(one)}"' for key, one in sorted(labels.items()))
    number = int(value) if value.is_integer() else value
    return f"{name}{{{text}}} {number}\n" if text else f"{name} {number}\n"


def _escaped(text: str) -> str:
    return str(text).replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
