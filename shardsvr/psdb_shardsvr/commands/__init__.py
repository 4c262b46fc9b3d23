"""Command handlers of a member, grouped by subject. `table` lists them all."""
