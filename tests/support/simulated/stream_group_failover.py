"""Interrupts a Redis command for the consumer group "g" of the stream "s"."""


def ask_during_failover(world, random, line):
    """Kill the coordinator at a random moment, or just when it has committed the command."""
    victim = world.ask("DescribeQueue", "s.g").queue.status.coordinator
    client = world.redis(node=victim % 3 + 1)
    (coordinator,) = world.parts(victim).queues.coordinators.coordinators()
    before = coordinator.state
    client.send(line)
    if random.random() < 0.3:
        world.run(random.uniform(0, 0.01))
    else:
        world.wait(lambda: coordinator.state is not before or bool(client.replies))
    world.kill(victim)
    reply = client.next()
    world.cluster.start(world.node(victim))
    world.run(3)
    return client, reply
