"""Change streams: events made of the log, and the cursors that follow it."""
