"""Conversations on transactions. The oldest versions follow the older flow, and the newest KIP-890."""

from streamlog.protocols.kafka.errors import ErrorCode
from tests.kafka.oracle.records import KEPT, fetch, list_offsets, produce
from tests.support.kafka_batches import Event, batch

TRANSACTIONAL = 16


def transactions(c):
    c.topic(configs=KEPT)

    def init(step="InitProducerId", timeout_ms=60_000):
        return c.ask(step, transactional_id="~x", transaction_timeout_ms=timeout_ms)

    def state():
        return c.ask("DescribeTransactions", transactional_ids=["~x"]).transaction_states[0]

    for key_type, key in enumerate(("~g", "~x")):  # These create the internal topics.
        c.ask("FindCoordinator", since=4, key_type=key_type, coordinator_keys=[key])
    c.until(lambda: state().error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)
    c.until(lambda: not c.ask("OffsetFetch", since=8, groups=[("~g",)]).groups[0].error_code)
    c.ask("DescribeTransactions: unknown", transactional_ids=["~x"])
    init("InitProducerId: no timeout", 0)
    init("InitProducerId: long timeout", 2**31 - 1)
    c.until(lambda: c.ask("InitProducerId").producer_id >= 0)
    producer = init("InitProducerId: first instance").producer_id
    c.names[producer] = "the producer"
    me = {"transactional_id": "~x", "producer_id": producer, "producer_epoch": 0}

    def add(step, topics=(("~t", [0]),), **changed):
        named = {f"v3_and_below_{key}": value for key, value in (me | changed).items()}
        c.ask(step, v3_and_below_topics=topics, **named)

    def write(step, sequence):
        fields = {"attributes": TRANSACTIONAL, "producer": producer, "sequence": sequence}
        produce(c, step, batch([Event(b"%d" % sequence)], **fields), transactional_id="~x")

    def stage(step, **changed):
        c.ask(step, group_id="~g", topics=[("~t", [(0, 7)])], **me | changed)

    def offsets(step):
        topics = [("~t", [0])]
        groups = [{"group_id": "~g", "topics": topics}]
        c.ask(step, since=7, group_id="~g", topics=topics, groups=groups, require_stable=True)

    c.ask("EndTxn: nothing to commit", committed=True, **me)
    add("AddPartitionsToTxn: unknown topic", [("~t", [0]), ("~none", [0])])
    add("AddPartitionsToTxn: unknown id", transactional_id="~none")
    add("AddPartitionsToTxn: another epoch", producer_epoch=5)
    add("AddPartitionsToTxn: first")
    add("AddPartitionsToTxn: repeated")
    write("Produce: first", 0)
    write("Produce: repeated", 0)
    write("Produce: second", 1)
    c.ask("AddOffsetsToTxn: another epoch", group_id="~g", **me | {"producer_epoch": 5})
    c.ask("AddOffsetsToTxn: first", group_id="~g", **me)
    stage("TxnOffsetCommit: first")
    offsets("OffsetFetch: unstable")
    for level, reader in enumerate(("uncommitted", "committed")):
        fetch(c, f"Fetch: {reader} reader", 0, isolation_level=level, max_wait_ms=0)
        list_offsets(c, f"ListOffsets: {reader} reader", -1, since=2, isolation_level=level)
    c.ask("ListTransactions: running", keep="~x", state_filters=["Ongoing"])
    c.ask("ListTransactions: ended", keep="~x", state_filters=["CompleteCommit"])
    c.ask("DescribeProducers: running", topics=[("~t", [0, 1]), ("~none", [0])])

    c.ask("EndTxn: commit", committed=True, **me)
    c.until(lambda: state().transaction_state == "CompleteCommit")
    c.ask("EndTxn: repeated", committed=True, **me)
    c.ask("DescribeTransactions: committed", transactional_ids=["~x"])
    offsets("OffsetFetch: stable")
    init("InitProducerId: second instance")
    add("AddPartitionsToTxn: fenced")
    c.ask("EndTxn: fenced", committed=False, **me)
    c.ask("WriteTxnMarkers: unknown topic", markers=[(producer, 0, False, [("~none", [0])])])


CONVERSATIONS = [transactions]
