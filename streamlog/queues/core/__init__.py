"""What a queue stores and decides; pure."""
