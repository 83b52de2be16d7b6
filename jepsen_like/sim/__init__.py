"""The simulator runs a whole cluster in one process, in virtual time, from one seed."""
