"""Where a member keeps users and roles."""
