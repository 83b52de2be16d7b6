"""This workload changes permissions while clients use them, in the simulator and on real nodes."""
