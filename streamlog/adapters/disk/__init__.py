"""Implements the disk port with real files, and runs the blocking system calls on threads.

- `disk` manages the files under one data directory, and `directory_lock` locks that directory.
- `file` makes the operations on an open file take effect in the order of the calls.
- `io_threads` runs the blocking calls, and `syscalls` wraps those that differ between platforms.
- `reclaimer` frees the space of large deleted files gradually.
"""
