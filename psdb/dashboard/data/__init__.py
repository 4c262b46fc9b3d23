"""The dashboard's API calls that read, analyze and edit documents."""
