"""What tests control in a real server: faults and the application clock."""
