"""The structured logging API of a server.

`world.log` is a structlog logger. A component binds its name, and any other shared attributes,
once. Each call then supplies MongoDB's log id, a message and further attributes:

    log = world.log.bind(component="REPL")
    log.info(21358, "Replica set state transition", newState="PRIMARY")

`component`, `service` and `ctx` (the connection) become top-level fields of the line. Other bound
values come first among its attributes. Log lines must never contain a document or a secret.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

import structlog
from structlog.typing import Processor


class Log(Protocol):
    """The backend of a server's loggers, which structlog calls the wrapped logger."""

    def is_enabled(self, component: str, level: int) -> bool:
        """Return whether a component logs debug lines of this level (1 to 5)."""
        ...

    def set_verbosity(self, component: str, level: int) -> None:
        """Set a component's debug level. Component "" sets the default."""
        ...

    def msg(self, *line: Any, **fields: Any) -> None:
        """Write the last processor's output or, if there are no processors, the event's fields."""
        ...

    def recent(self) -> list[str]:
        """Return the last 1024 lines, oldest first."""
        ...

    def warnings(self) -> list[str]:
        """Return the last 1024 warnings, oldest first."""
        ...


class Logger(structlog.BoundLoggerBase):
    """A logger with MongoDB's log ids and severities."""

    _logger: Log

    def wants(self, level: int) -> bool:
        """Return whether debug lines of this level (1 to 5) are enabled."""
        return self._logger.is_enabled(self._context.get("component", ""), level)

    def set_verbosity(self, component: str, level: int) -> None:
        """Set a component's debug level for the whole process."""
        self._logger.set_verbosity(component, level)

    def debug(self, level: int, id_: int, message: str, /, **attr: Any) -> None:
        """Log at severity `D1` to `D5`, if the component's verbosity is at least `level`."""
        if self.wants(level):
            self._write("debug", f"D{level}", id_, message, attr)

    def info(self, id_: int, message: str, /, **attr: Any) -> None:
        self._write("info", "I", id_, message, attr)

    def warning(self, id_: int, message: str, /, **attr: Any) -> None:
        """Log a warning. `getLog` retains warnings longer than other lines."""
        self._write("warning", "W", id_, message, attr)

    def error(self, id_: int, message: str, /, **attr: Any) -> None:
        self._write("error", "E", id_, message, attr)

    def fatal(self, id_: int, message: str, /, **attr: Any) -> None:
        """Log the reason why the process is about to exit."""
        self._write("critical", "F", id_, message, attr)

    def _write(
        self, method: str, severity: str, id_: int, message: str, attr: dict[str, Any]
    ) -> None:
        attr["severity"] = severity
        attr["id"] = id_
        line, fields = self._process_event(method, message, attr)
        self._logger.msg(*line, **fields)

    def recent(self) -> list[str]:
        """Return the latest lines from all of the server's loggers, oldest first."""
        return self._logger.recent()

    def warnings(self) -> list[str]:
        """Return the server's latest warnings, oldest first."""
        return self._logger.warnings()


def make_logger(log: Log, processors: Iterable[Processor] = (), **context: Any) -> Logger:
    """Return the root logger, from which a server's other loggers are bound."""
    wrapped = structlog.wrap_logger(
        log, processors=processors, wrapper_class=Logger, context_class=dict, **context
    )
    logger: Logger = wrapped.bind()
    return logger
