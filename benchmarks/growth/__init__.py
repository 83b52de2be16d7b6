"""How costs grow with partitions, records, clients, record size and nodes.

| module | does |
|---|---|
| `curve` | what a curve is, its exponents, and when it bends upwards |
| `curves` | the curves, and how a point of each is measured |
| `table`, `picture` | Markdown and SVG |
"""
