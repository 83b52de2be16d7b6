"""The operators' commands, which manage nodes, partition placement and controllers."""
