"""Loggers: how the parts of a node write to its log.

`world.log` is a structlog logger. A component binds its name once, and whatever else its lines
have in common; a line then has MongoDB's id, a message, and its own attributes:

    log = world.log.bind(component="REPL")
    log.info(21358, "Replica set state transition", newState="PRIMARY")

`component`, `service` and `ctx` (the connection) are fields of the line, everything else that is
bound comes first among its attributes. Lines never hold a document or a secret.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

import structlog
from structlog.typing import Processor


class Log(Protocol):
    """What stands behind a node's loggers; structlog calls it the wrapped logger."""

    def is_enabled(self, component: str, level: int) -> bool:
        """Tell whether a component's debug lines of this level, 1 to 5, are wanted."""
        ...

    def set_verbosity(self, component: str, level: int) -> None:
        """Write debug lines up to a level; component "" is the default of all others."""
        ...

    def msg(self, *line: Any, **fields: Any) -> None:
        """Take a line as the last processor left it; without processors, its fields."""
        ...

    def recent(self) -> list[str]:
        """Return the last lines, oldest first (1024 at most)."""
        ...

    def warnings(self) -> list[str]:
        """Return the warnings written since the start, oldest first (1024 at most)."""
        ...


class Logger(structlog.BoundLoggerBase):
    """Writes lines with MongoDB's ids and severities."""

    _logger: Log

    def wants(self, level: int) -> bool:
        """Tell whether lines for developers of this level, 1 to 5, are written."""
        return self._logger.is_enabled(self._context.get("component", ""), level)

    def set_verbosity(self, component: str, level: int) -> None:
        """Have debug lines of a component written up to a level, in the whole process."""
        self._logger.set_verbosity(component, level)

    def debug(self, level: int, id_: int, message: str, /, **attr: Any) -> None:
        """Write a line for developers, `D1` to `D5`, if the component's verbosity is that high."""
        if self.wants(level):
            self._write("debug", f"D{level}", id_, message, attr)

    def info(self, id_: int, message: str, /, **attr: Any) -> None:
        """Write what an operator may want to know."""
        self._write("info", "I", id_, message, attr)

    def warning(self, id_: int, message: str, /, **attr: Any) -> None:
        """Write what an operator should look at; `getLog` keeps it longer."""
        self._write("warning", "W", id_, message, attr)

    def error(self, id_: int, message: str, /, **attr: Any) -> None:
        """Write what went wrong."""
        self._write("error", "E", id_, message, attr)

    def fatal(self, id_: int, message: str, /, **attr: Any) -> None:
        """Write what the process ends of."""
        self._write("critical", "F", id_, message, attr)

    def _write(
        self, method: str, severity: str, id_: int, message: str, attr: dict[str, Any]
    ) -> None:
        attr["severity"] = severity
        attr["id"] = id_
        line, fields = self._process_event(method, message, attr)
        self._logger.msg(*line, **fields)

    def recent(self) -> list[str]:
        """Return the node's last lines, oldest first, of all its loggers."""
        return self._logger.recent()

    def warnings(self) -> list[str]:
        """Return the node's warnings since the start, oldest first."""
        return self._logger.warnings()


def make_logger(log: Log, processors: Iterable[Processor] = (), **context: Any) -> Logger:
    """Return a logger that all others of a node are bound from."""
    wrapped = structlog.wrap_logger(
        log, processors=processors, wrapper_class=Logger, context_class=dict, **context
    )
    logger: Logger = wrapped.bind()
    return logger
