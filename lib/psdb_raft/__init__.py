"""The Raft consensus algorithm as a deterministic, sans-I/O state machine. Start with `core`."""
