"""This tool enumerates the disk states that a power cut can leave, and checks recovery from each.

A workload runs once on the real store, with a disk that records every operation (`recording_disk`,
`record`). The tool derives from that record the states that a power cut could leave at each point
(`losses`, `enumeration`). It recovers each state and checks it (`judge`) against what the store had
promised by then (`promise`). `runs` combines these steps, and `__main__` is the command.

The method comes from Pillai et al., "All File Systems Are Not Created Equal: On the Complexity of
Crafting Crash-Consistent Applications" (OSDI 2014), which uses traces of system calls.
"""
