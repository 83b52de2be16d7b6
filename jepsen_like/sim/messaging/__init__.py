"""These modules run the messaging core under faults, and check its promises.

`clients` starts and drops each `connection`. They record `evidence`, which `checks` judges. After
the last connection has closed, `remains` looks for anything that was left behind. The seeds of
MQTT and of the other protocols use the same `stage`.
"""
