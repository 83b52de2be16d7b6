"""These modules run MQTT clients under faults, and check what MQTT promises them.

`clients` starts each `device`, which sends `packets` over one `connection` after another. They
record `evidence`, which `message_checks` and `session_checks` judge. After the last session has
ended, `remains` looks for anything that the hub has kept. `faults` aims at the hub.
"""
