"""What a running pipeline gets of its member: sources, output, temporary files."""
