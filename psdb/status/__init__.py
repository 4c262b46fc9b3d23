"""The report of `psdb status`."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.status import rendering, report  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
