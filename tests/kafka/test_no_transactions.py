def test_javas_transactional_producer_gives_up_at_once_and_says_why(cluster, kafka_tool):
    """Its own timeout would outlast the test."""
    assert "transactions are not supported yet" in kafka_tool(
        "ProducerPerformance",
        *("--topic=unused", "--num-records=1", "--record-size=1", "--throughput=-1"),
        *("--transactional-id=payments", "--producer-props", "max.block.ms=3600000"),
        f"bootstrap.servers={cluster.kafka_bootstrap}",
        code=1,
    )
