"""Change streams: events derived from the log, and the cursors that return them."""
