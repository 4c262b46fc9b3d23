"""Network traffic counters for `serverStatus`."""

from __future__ import annotations

from psdb_wire.compression import COMPRESSORS


class Traffic:
    """Message and byte counts since startup. Compressed messages count with their wire size.

    Attributes:
        requests: Number of messages received.
        bytes_in, bytes_out: Bytes received and sent.
        inflated: For each compressor, the bytes of requests before and after decompression.
        deflated: For each compressor, the bytes of replies before and after compression.
    """

    __slots__ = ("bytes_in", "bytes_out", "deflated", "inflated", "requests")

    def __init__(self) -> None:
        self.requests = self.bytes_in = self.bytes_out = 0
        self.inflated = {name: [0, 0] for name in COMPRESSORS}
        self.deflated = {name: [0, 0] for name in COMPRESSORS}

    def inflate(self, name: str, before: int, after: int) -> None:
        """Count a decompressed request."""
        row = self.inflated[name]
        row[0] += before
        row[1] += after

    def deflate(self, name: str, before: int, after: int) -> None:
        """Count a compressed reply."""
        row = self.deflated[name]
        row[0] += before
        row[1] += after
