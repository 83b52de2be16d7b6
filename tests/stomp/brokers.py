"""Configures the RabbitMQ with which the tests of STOMP compare streamlog."""

from streamlog.tools.local_cluster import HOST
from tests.amqp.brokers import QuietRabbitMq

TCP_PORT, WEB_PORT = 61613, 61614
"""RabbitMQ's ports. They are free, because the suite has its own network."""


class RabbitMqWithStomp(QuietRabbitMq):
    async def _configure(self, number):
        command = await super()._configure(number)
        (self.directory / f"plugins{number}").write_text("[rabbitmq_stomp,rabbitmq_web_stomp].\n")
        with (self.directory / f"{number}.conf").open("a") as file:
            file.write(f"stomp.listeners.tcp.1 = {HOST}:{TCP_PORT}\nweb_stomp.ws_frame = binary\n")
            file.write(f"web_stomp.tcp.ip = {HOST}\nweb_stomp.tcp.port = {WEB_PORT}\n")
        return command
