"""Division of long work into slices, between which the event loop runs."""
