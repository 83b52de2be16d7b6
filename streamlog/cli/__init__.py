"""The `streamlog` command line, which parses arguments and prints results.

`main` lists the commands, and `command` declares them. `options` and `option_groups` let them share
options. `remote` and `target` connect a command to a cluster, and `output` prints tables and JSON.
Each subpackage holds one family of commands. The programs behind the larger commands are in
`streamlog.tools`.
"""
