"""Command handlers of the config server. `table` lists them all."""
