"""The consensus core: a deterministic state machine, sans I/O. See `core` for how it works."""
