"""These modules simulate a process's environment: time, event loop, disk and network."""
