"""Downloads Debian's nats-server, before the suite loses the network."""

from tests.support.brokers import ROOT, unpack_debian_packages

DEBIAN = ROOT / "var" / "nats" / "debian"
SERVER = DEBIAN / "usr" / "sbin" / "nats-server"

if __name__ == "__main__":
    unpack_debian_packages(DEBIAN, "nats-server")
