"""The handle of an injected fault."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self


class Fault:
    """An injected fault. It is active from its creation until `end` is called.

    As a context manager (`with` or `async with`), it ends when the block does.

    Attributes:
        members: The addresses (`host:port`) of the affected servers.
    """

    def __init__(
        self, order: Callable[..., Any], deployment: int, name: str, **arguments: Any
    ) -> None:
        found = order("fault", number=deployment, name=name, **arguments)
        self._order = order
        self.members: tuple[str, ...] = tuple(found["members"])
        self._deployment = deployment
        self._number: int = found["fault"]
        self._name = name

    @property
    def member(self) -> str:
        """The address of the affected server. Raises ValueError if there are several."""
        (member,) = self.members
        return member

    def end(self) -> None:
        """End the fault and undo its effect. Further calls do nothing."""
        self._order("end_fault", number=self._deployment, fault=self._number)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.end()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await asyncio.to_thread(self.end)

    def __repr__(self) -> str:
        return f"<{self._name} of {', '.join(self.members)}>"
