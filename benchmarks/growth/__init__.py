"""This package measures how costs grow with partitions, records, clients, record size and nodes.

| module | what it does |
|---|---|
| `curve` | It defines a curve and its exponents, and decides whether it bends upwards. |
| `curves` | It lists the curves, and measures their points. |
| `table`, `picture` | They write Markdown and SVG. |
"""
