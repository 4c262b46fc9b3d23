"""The tools that back up, restore and repair data directories."""
