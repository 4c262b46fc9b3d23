"""Client tools: backup, restore, import, export, status and health checks."""
