"""`psdb shell`: a minimal interactive shell for querying and modifying data."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.shell import repl, terminal  # noqa: F401 -- QuickJS is optional, and the editor slow
else:
    __getattr__ = submodule_loader(__name__)
