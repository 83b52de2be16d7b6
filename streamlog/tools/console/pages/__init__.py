"""The pages. Each module has `PAGES`: what is shown at a path, and what its forms do."""
