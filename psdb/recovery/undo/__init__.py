"""`psdb undo`, which reverses a command or a range of writes. Start with `command`."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.recovery.undo import command  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
