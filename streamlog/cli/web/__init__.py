"""What the commands that serve HTTP share: `console`, `gateway sqs` and `dev`."""
