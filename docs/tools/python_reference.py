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
SHARED_SECTIONS: Final = {
    "Common members": DEPLOYMENTS,
    "Network faults": (ReplicaSet, ShardedCluster),
}
"""Members that all classes of a group inherit are listed once, under these headings."""
_SECTION: Final = re.compile(r"(?m)^(Args|Attributes|Raises|Returns|Yields):\n((?: {4}.*\n?)+)")


def page() -> str:
    classes = (*DEPLOYMENTS, Fault, Clock, Snapshot, DeploymentError)
    assert {cls.__name__ for cls in classes} == set(psdb.testing.__all__)
    shared = _shared_members()
    parts = [HEAD]
    for function in (psdb.open, psdb.open_async):
        name = f"psdb.{function.__name__}"
        parts += [f"## {name}\n", _signature(name, function), _markdown(function.__doc__)]
    parts += ["## psdb.OpenError\n", _markdown(psdb.OpenError.__doc__)]
    for cls in classes:
        parts.append(f"## {cls.__name__}\n")
        if cls in DEPLOYMENTS:
            parts.append(_signature(cls.__name__, cls.__init__))
        parts.append(_markdown(cls.__doc__))
        titles = [title for title, group in SHARED_SECTIONS.items() if cls in group]
        links = [f"[{title.lower()}](#{title.lower().replace(' ', '-')})" for title in titles]
        if links:
            parts.append(f"It also has the {' and '.join(links)}.\n")
        for name, member in _members(cls).items():
            if not any(name in shared[title] for title in titles):
                parts += _member(f"{cls.__name__}.{name}", member)
    for title, members in shared.items():
        parts.append(f"## {title}\n")
        for name, member in members.items():
            parts += _member(name, member)
    return "\n".join(part for part in parts if part)


def _shared_members() -> dict[str, dict[str, Any]]:
    """Return the members of each shared section. A member is in the first that qualifies."""
    shared: dict[str, dict[str, Any]] = {}
    for title, group in SHARED_SECTIONS.items():
        first, *others = map(_members, group)
        shared[title] = {
            name: member
            for name, member in first.items()
            if all(members.get(name) is member for members in others)
            and not any(name in earlier for earlier in shared.values())
        }
    return shared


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
    """Format a call signature without `self` and without parameter types.

    Only methods show their result, because the functions return classes that are not public.
    """
    signature = inspect.signature(function)
    parameters = [
        p.replace(annotation=p.empty) for p in signature.parameters.values() if p.name != "self"
    ]
    returned = signature.return_annotation
    is_omitted = returned in ("None", signature.empty) or "self" not in signature.parameters
    arrow = "" if is_omitted else f" -> {returned}"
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
