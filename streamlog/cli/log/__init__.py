"""`streamlog log` prints and verifies the files of a node that is not running."""
