"""The peer protocol: its wire format, and the control, append and bulk streams between nodes."""
