"""The replicated log presented as MongoDB's oplog."""
