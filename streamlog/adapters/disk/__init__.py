"""Implements the disk port with real files, and runs the blocking system calls on threads."""
