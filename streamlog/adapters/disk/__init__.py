"""The real disk: files, their system calls, and the threads that make them."""
