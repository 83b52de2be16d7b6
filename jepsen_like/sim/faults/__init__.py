"""These modules implement the simulator's faults, and the nemesis that schedules them."""
