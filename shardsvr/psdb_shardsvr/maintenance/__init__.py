"""Background work and bookkeeping: TTL, backups, the profiler, usage."""
