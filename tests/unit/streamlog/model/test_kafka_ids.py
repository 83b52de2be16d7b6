"""The ids of a cluster and of its topics in Kafka's form."""

from streamlog.model.kafka_ids import cluster_id_text, native_cluster_id, topic_uuid

CLUSTER_ID = 0xFBFF0000_11112222_33334444_55556666


def test_a_topic_id_reveals_whether_a_kafka_cluster_is_a_streamlog_cluster():
    """An import from a streamlog cluster resumes after that cluster's id changed its form."""
    text = cluster_id_text(CLUSTER_ID)
    assert text == "-_8AABERIiIzM0REVVVmZg"
    assert native_cluster_id(text, topic_uuid(CLUSTER_ID, 7)) == f"{CLUSTER_ID:032x}"
    for other in (text, "", "my-cluster", "é", f"{CLUSTER_ID:032x}"):
        assert native_cluster_id(other, b"of a real Kafka!") is None
