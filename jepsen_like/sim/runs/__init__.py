"""These modules run many seeds on all cores, and shrink and print those that fail."""
