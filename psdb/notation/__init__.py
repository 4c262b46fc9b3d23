"""Values as people type them: mongosh's notation, its constructors, and dates."""
