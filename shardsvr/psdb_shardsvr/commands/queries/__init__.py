"""Commands that read: find, count, aggregate, change streams, cursors and explain."""
