"""What a command shares with its user: arguments, messages, progress, errors and exit codes."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.terminal import failures  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
