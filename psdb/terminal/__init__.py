"""What a command shares with its user: arguments, messages, progress, errors and exit codes."""
