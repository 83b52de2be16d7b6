"""The `streamlog messaging` commands, which manage what AMQP clients use."""
