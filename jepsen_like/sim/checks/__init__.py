"""These modules check a simulated cluster's state, after every turn and at the end of a run."""
