"""The `streamlog` command line, which parses arguments and prints results.

Each subpackage holds one family of commands. The programs behind the larger commands are in
`streamlog.tools`.

- `entry` starts the program, `main` lists the commands, and `command` declares them.
- `options` and `option_groups` let commands share options, and `places` parses `--topic`.
- `signatures` replaces the parameters of a command, for the modules that add options to it.
- `target` chooses the cluster, `security` resolves the TLS and login settings, and `remote` connects.
- `profiles` reads and writes the file of saved connection settings.
- `output` prints tables and JSON, and `escaping` makes user data safe for a terminal.
- `progress` shows status lines, `watching` implements `--watch`, and `confirm` asks for confirmation.
- `names` suggests names for typos, and `completion` completes names in the shell.
- `streams` handles closed standard streams, and `http_endpoint` opens the socket of an HTTP server.
- `rest_gateway` runs a gateway that serves a REST API.
- `certs`, `console`, `outbox`, `profile`, `servicebus` and `version` hold the commands of those names.
  `cluster_file` holds `apply` and `dump`.
"""
