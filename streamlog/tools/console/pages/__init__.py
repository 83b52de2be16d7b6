"""The console's pages. Each module has a table `PAGES`, which maps paths to their handlers."""
