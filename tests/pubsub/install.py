"""Downloads the system tests of the installed client, before the suite loses the network."""

from tests.support.source_packages import download_tests, folder_of_tests

PACKAGE = "google_cloud_pubsub"
SYSTEM_TESTS = folder_of_tests(PACKAGE) / "system.py"

if __name__ == "__main__":
    download_tests(PACKAGE)
