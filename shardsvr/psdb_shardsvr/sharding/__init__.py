"""A shard's metadata: chunk ownership, version checks, orphan filtering, critical sections."""
