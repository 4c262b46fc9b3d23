"""Metrics in the Prometheus text format, named as in Percona's `mongodb_exporter`.

A metric's name is its path in `serverStatus` or `replSetGetStatus`, with the first component
abbreviated. Under some paths, the last component becomes a label.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document

_SHORT: Final = {"serverStatus": "ss", "replSetGetStatus": "rs"}
_LABELED_PATHS: Final = {
    "serverStatus.asserts": "assert_type",
    "serverStatus.connections": "conn_type",
    "serverStatus.globalLock.currentQueue": "count_type",
    "serverStatus.metrics.commands": "cmd_name",
    "serverStatus.metrics.cursor.open": "csr_type",
    "serverStatus.metrics.document": "doc_op_type",
    "serverStatus.opcounters": "legacy_op_type",
    "serverStatus.opcountersRepl": "legacy_op_type",
}
"""Paths whose children form one metric, and the label that distinguishes the children."""
_LATENCIES: Final = "serverStatus.opLatencies"
_NAME_LABELS: Final = {"backups": "destination", "serverStatus.backgroundTasks.failed": "task"}
_FINDINGS: Final = "serverStatus.health.findings"
_SPECIAL: Final = re.compile(r"[^a-zA-Z0-9]+")

Labels = Mapping[str, str]


def exposition(data: Document, labels: Labels) -> str:
    """Return the body of a scrape response.

    Args:
        data: Command replies, keyed by command name, such as `serverStatus`.
        labels: Labels added to every metric.
    """
    lines: dict[str, list[str]] = {"mongodb_up": [_line("mongodb_up", labels, 1.0)]}
    for path, value, found in _samples("", data, labels):
        name, label = _metric_of(path)
        lines.setdefault(name, []).append(_line(name, {**found, **label}, value))
    return "".join(
        f"# TYPE {name} untyped\n" + "".join(rows) for name, rows in sorted(lines.items())
    )


def _samples(path: str, document: Document, labels: Labels) -> Iterator[tuple[str, float, Labels]]:
    for name, value in document.items():
        inner = f"{path}.{name}" if path else name
        if type(value) is dict:
            yield from _samples(inner, value, labels)
        elif inner == _FINDINGS:
            for item in value:
                own = {key: item[key] for key in ("kind", "member", "severity")}
                yield inner, 1.0, {**labels, **own}
        elif type(value) is list:
            for item in value:
                if type(item) is dict and "name" in item:
                    yield from _samples(inner, item, {**labels, **_labels_of(inner, item)})
        else:
            number = _number(value)
            if number is not None:
                yield inner, number, labels


def _labels_of(path: str, item: Document) -> Labels:
    """Return the labels of a named element of an array, which by default is a member."""
    if path in _NAME_LABELS:
        return {_NAME_LABELS[path]: item["name"]}
    return {"member_idx": item["name"], "member_state": item.get("stateStr", "")}


def _number(value: Any) -> float | None:
    if isinstance(value, Timestamp):
        return float(value.time)
    if isinstance(value, bool | int | float | DatetimeMS):
        return float(int(value) if isinstance(value, DatetimeMS) else value)
    return None


def _metric_of(path: str) -> tuple[str, Labels]:
    """Return the metric name for a path, and the label derived from the path."""
    outer, _, last = path.rpartition(".")
    if outer in _LABELED_PATHS:
        return _name(outer), {_LABELED_PATHS[outer]: last}
    if outer.startswith(f"{_LATENCIES}."):
        return _name(f"{_LATENCIES}.{last}"), {"op_type": outer.rpartition(".")[2]}
    return _name(path), {}


def _name(path: str) -> str:
    first, dot, rest = path.partition(".")
    return "mongodb_" + _SPECIAL.sub("_", f"{_SHORT.get(first, first)}{dot}{rest}").strip("_")


def _line(name: str, labels: Labels, value: float) -> str:
    text = ",".join(f'{key}="{_escaped(item)}"' for key, item in sorted(labels.items()))
    number = int(value) if value.is_integer() else value
    return f"{name}{{{text}}} {number}\n" if text else f"{name} {number}\n"


def _escaped(text: str) -> str:
    return str(text).replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
