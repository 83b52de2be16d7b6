"""A pytest plugin that stands in for trivup, which the tests import only to start a Kafka cluster."""

import sys
from unittest.mock import Mock

sys.modules["trivup.clusters.KafkaCluster"] = Mock()
