"""Runs a node as an operating system process.

The rest of `streamlog.node` does I/O only through ports, so that the simulator can run it.

- `life_cycle` runs a node on the real ports, reloads its settings, and explains why it stopped.
- `host_plan` derives the settings of several nodes from those of their host.
- `supervisor` runs those nodes as child processes.
- `resolved_settings` merges options, environment variables and the configuration file.
- `setting_names` names each setting's option and variable.
- `named_files` checks the files that the settings name.
- `logs` writes the process's log.
"""
