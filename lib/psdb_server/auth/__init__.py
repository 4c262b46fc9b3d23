"""Users: who they are, what their roles let them do, and how they prove it."""
