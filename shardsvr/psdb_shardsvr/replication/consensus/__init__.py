"""The I/O around the Raft core: log storage, log shipping and applying committed entries."""
