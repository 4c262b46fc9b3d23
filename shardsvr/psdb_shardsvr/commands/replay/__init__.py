"""`applyOps`, by which backup tools replay an oplog."""
