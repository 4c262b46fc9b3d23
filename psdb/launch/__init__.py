"""Server startup: single processes, supervised clusters and their data directories."""
