"""The stages of change streams."""
