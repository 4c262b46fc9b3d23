"""Client tools: backup, restore, import, export, status and health checks."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.tools import connecting, directories, initiate, ping, status  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
