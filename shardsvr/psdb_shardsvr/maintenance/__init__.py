"""Background tasks and statistics: TTL, cleanup, backups, the profiler and usage counters."""
