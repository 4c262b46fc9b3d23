"""Reader and writer of spreadsheet workbooks."""
