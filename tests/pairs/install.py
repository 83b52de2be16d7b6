"""Downloads the programs that the suite needs, before it loses the network."""

from pathlib import Path

from tests.support.brokers import ROOT, install_node_program

RHEA = ROOT / "var" / "pairs" / "rhea"

if __name__ == "__main__":
    install_node_program(Path(__file__).with_name("rhea"), RHEA)
