"""`streamlog doctor` and `streamlog debug bundle`."""
