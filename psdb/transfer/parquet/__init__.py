"""Reader and writer of Parquet. They need `pyarrow`, and are imported on first use.

A type that Parquet lacks is written as text or bytes, and the metadata of its Arrow field names the
BSON type, so that an import restores it.
"""

from importlib.util import find_spec
from io import SEEK_END
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from psdb.transfer.errors import TransferError
from psdb.transfer.sources import first_bytes
from psdb_base.gateways import submodule_loader

_SIGNATURE: Final = (b"PAR1\x15", b"PAR1\x19")
"""The magic number, and the start of a page or of the footer. Text can begin with `PAR1` too."""
_MAGIC: Final = (b"PAR1", b"PARE")
TYPE_KEY: Final = b"psdb.type"


def is_parquet(file: BinaryIO) -> bool:
    """A truncated file has only the signature, and an encrypted one only its magic numbers."""
    start = first_bytes(file)
    file.seek(max(0, file.seek(0, SEEK_END) - 5))
    # The last byte of the footer's length is zero, which no text has.
    return start.startswith(_SIGNATURE) or (
        start[:4] in _MAGIC and file.read() == b"\0" + start[:4]
    )


if TYPE_CHECKING:
    from psdb.transfer.parquet import reader, writer  # noqa: F401
else:

    def __getattr__(name: str) -> Any:
        if name in ("reader", "writer") and find_spec("pyarrow") is None:
            raise TransferError(
                "Parquet needs pyarrow; install PSDB with the extra 'parquet', or run "
                "`pip install pyarrow`"
            )
        return submodule_loader(__name__)(name)
