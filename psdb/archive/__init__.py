"""Continuous backup: full backups and the journal between them, in a folder or an S3 bucket.

Start with `follower`. `history` has the names of the objects, and `objects` their content.
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.archive import service, stores  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
