"""Three real nodes and a real Spark, all on loopback. `make test-engines` runs this folder."""

import asyncio
import sys
import uuid

import pytest
from pyspark.sql import SparkSession

from streamlog.client.spark import StreamlogDataSource
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster


@pytest.fixture(scope="session")
def bootstrap(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("nodes"), nodes=3)
    try:
        asyncio.run(cluster.start())
        yield cluster.bootstrap
    finally:
        cluster.kill_all()


@pytest.fixture
def client(bootstrap):
    with Client(bootstrap) as client:
        yield client


@pytest.fixture
def topic(client):
    return client.admin().create_topic(f"t-{uuid.uuid4().hex}", partitions=3).name


@pytest.fixture(scope="session")
def spark(tmp_path_factory):
    settings = {
        "spark.driver.host": "127.0.0.1",
        "spark.driver.bindAddress": "127.0.0.1",
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.sql.shuffle.partitions": "2",
        "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("warehouse")),
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SPARK_LOCAL_IP", "127.0.0.1")
        patch.setenv("PYSPARK_PYTHON", sys.executable)
        patch.chdir(tmp_path_factory.mktemp("spark"))
        with SparkSession.builder.master("local[2]").config(map=settings).getOrCreate() as session:
            session.dataSource.register(StreamlogDataSource)
            yield session
