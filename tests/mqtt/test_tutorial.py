"""Runs the tutorial from MQTT to Kafka and SQL, with Mosquitto's real clients."""

from functools import partial

from benchmarks.peers.mosquitto import PREFIX
from tests.integration.test_readme_tour import ROOT, Tour, looks_like, steps
from tests.support.processes.node_processes import until

PAGE = ROOT / "docs" / "tutorials" / "mqtt-to-kafka.md"


def test_every_step_prints_what_the_page_shows(tmp_path):
    tour = Tour(tmp_path, ports=20)
    tour.environment["PATH"] += f":{PREFIX / 'bin'}"
    tour.ports["1883"] = tour.ports["9106"]  # With --port, MQTT's ports follow AMQP's.
    try:
        for kind, *texts in steps(PAGE.read_text()):
            command, shown = map(tour.here, texts)
            if kind == "python":
                (tmp_path / "readings.py").write_text(command)
            elif "session list" in command:  # The record takes a moment to reach the session.
                until(partial(lambda c, s: looks_like(tour.run(c)[1], s), command, shown), command)
            else:
                code, output = (0, tour.start(command)) if kind == "dev" else tour.run(command)
                assert (code, looks_like(output, shown)) == (0, True), f"{command}\n{output}"
    finally:
        tour.stop()
