"""Calendar arithmetic, time zones, and the parsing and formatting of dates."""
