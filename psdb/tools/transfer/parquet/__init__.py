"""Reader and writer of Parquet. They need `pyarrow`, and are imported on first use.

A type that Parquet lacks is written as text or bytes, and the metadata of its Arrow field names the
BSON type, so that an import restores it.
"""

from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

from psdb.tools.transfer.errors import TransferError
from psdb_base.gateways import submodule_loader

SIGNATURE: Final = (b"PAR1\x15", b"PAR1\x19")
TYPE_KEY: Final = b"psdb.type"

if TYPE_CHECKING:
    from psdb.tools.transfer.parquet import reader, writer  # noqa: F401
else:

    def __getattr__(name: str) -> Any:
        if name in ("reader", "writer") and find_spec("pyarrow") is None:
            raise TransferError(
                "Parquet needs pyarrow; install PSDB with the extra 'parquet', or run "
                "`pip install pyarrow`"
            )
        return submodule_loader(__name__)(name)
