"""`psdb undo`, which reverses a command or a range of writes. Start with `procedure`."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.recovery.undo import procedure  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
