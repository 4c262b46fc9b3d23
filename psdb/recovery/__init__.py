"""The tools that back up, restore and repair data directories, and undo mistakes."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.recovery import archived, backup, repair  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
