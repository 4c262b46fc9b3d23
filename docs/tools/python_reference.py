"""The Python API reference, generated from the signatures and docstrings of the public names."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from typing import Any, Final

import psdb.testing
from psdb.testing import (
    Clock,
    DeploymentError,
    Fault,
    ReplicaSet,
    ShardedCluster,
    Snapshot,
    Standalone,
)

HEAD: Final = """# Python API

`make docs` generates this page from `psdb` and `psdb.testing`. For an introduction, see
[Embedded mode](../guides/embedded.md),
[Other test runners](../guides/other-runners.md#python) and [Fault injection](../guides/faults.md).
"""
DEPLOYMENTS: Final = (Standalone, ReplicaSet, ShardedCluster)
_SECTION: Final = re.compile(r"(?m)^(Args|Attributes|Raises|Returns|Yields):\n((?: {4}.*\n?)+)")


def page() -> str:
    classes = (*DEPLOYMENTS, Fault, Clock, Snapshot, DeploymentError)
    assert {cls.__name__ for cls in classes} == set(psdb.testing.__all__)
    inherited = [_members(cls) for cls in DEPLOYMENTS]
    common = {
        name: member
        for name, member in inherited[0].items()
        if all(members.get(name) is member for members in inherited)
    }
    parts = [HEAD]
    for function in (psdb.open, psdb.open_async):
        name = f"psdb.{function.__name__}"
        syntax = f"```python\n{name}(path=None, *, mongodb_version=None, **options)\n```\n"
        parts += [f"## {name}\n", syntax, _markdown(function.__doc__)]
    parts += ["## psdb.OpenError\n", _markdown(psdb.OpenError.__doc__)]
    for cls in classes:
        parts.append(f"## {cls.__name__}\n")
        if cls in DEPLOYMENTS:
            parts.append(_signature(cls.__name__, cls.__init__))
        parts.append(_markdown(cls.__doc__))
        if cls in DEPLOYMENTS:
            parts.append("It also has the [common members](#common-members) of all deployments.\n")
        for name, member in _members(cls).items():
            if common.get(name) is not member:
                parts += _member(f"{cls.__name__}.{name}", member)
    parts += ["## Common members\n", "Every deployment has these methods and properties.\n"]
    for name, member in common.items():
        parts += _member(name, member)
    return "\n".join(part for part in parts if part)


def _members(cls: type) -> dict[str, Any]:
    """Return the public methods and properties of a class, inherited ones last."""
    members: dict[str, Any] = {}
    for base in cls.__mro__:
        for name, member in vars(base).items():
            documented = inspect.isfunction(member) or isinstance(member, property)
            if documented and not name.startswith("_"):
                members.setdefault(name, member)
    return members


def _member(title: str, member: Any) -> list[str]:
    name = title.rpartition(".")[2]
    if isinstance(member, property):
        assert member.fget is not None
        syntax = f"```python\n{name}: {member.fget.__annotations__['return']}\n```\n"
    else:
        syntax = _signature(name, member)
    return [f"### {title}\n", syntax, _markdown(member.__doc__)]


def _signature(name: str, function: Callable[..., Any]) -> str:
    """Format a call signature without `self` and without parameter types."""
    signature = inspect.signature(function)
    parameters = [p.replace(annotation=p.empty) for p in list(signature.parameters.values())[1:]]
    returned = signature.return_annotation
    arrow = "" if returned in ("None", signature.empty) else f" -> {returned}"
    return f"```python\n{name}{inspect.Signature(parameters)}{arrow}\n```\n"


def _markdown(docstring: str | None) -> str:
    """Convert the sections of a Google-style docstring to Markdown lists."""

    def as_list(section: re.Match[str]) -> str:
        entries = [" ".join(entry.split()) for entry in re.split(r"\n {4}(?=\S)", section[2])]
        items = (re.sub(r"^(\*?\w+):", r"`\1`:", entry) for entry in entries)
        return f"{section[1]}:\n\n" + "".join(f"- {item}\n" for item in items)

    if not docstring:
        return ""
    return _SECTION.sub(as_list, inspect.cleandoc(docstring)).rstrip() + "\n"
