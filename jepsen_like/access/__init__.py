"""Rights that change while clients use them; the same load in the simulator and on real nodes."""
