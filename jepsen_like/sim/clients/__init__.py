"""These modules run a simulation's producers, consumers and members, and record their history."""
