"""This package installs and starts the systems that streamlog is compared with."""
