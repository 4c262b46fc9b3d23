"""An in-memory log that tests can inspect."""

from __future__ import annotations

from typing import Any

from psdb_world.log import make_logger


class ListLog:
    """Records log lines as tuples.

    Attributes:
        lines: The severity, component, id, message and attributes (including `ctx`) of each line.
        logger: The logger to pass to a `World`.
    """

    def __init__(self) -> None:
        self.lines: list[tuple[str, str, int, str, dict[str, Any]]] = []
        self.logger = make_logger(self)

    def is_enabled(self, component: str, level: int) -> bool:
        return False

    def set_verbosity(self, component: str, level: int) -> None:
        pass

    def msg(self, *, severity: str, component: str, event: str, **attr: Any) -> None:
        self.lines.append((severity, component, attr.pop("id"), event, attr))

    def recent(self) -> list[str]:
        return [line[3] for line in self.lines]

    def warnings(self) -> list[str]:
        return [line[3] for line in self.lines if line[0] == "W"]
