"""These clients do the work. Each runs in its own process, and prints one JSON object."""
