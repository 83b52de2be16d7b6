"""The view names the topics that have changed, or says that it does not know them."""

from replication.types import Position
from streamlog.cluster.metadata.records import TopicConfigured, TopicCreated, TopicDeleted
from streamlog.cluster.metadata.replay import replay_all
from streamlog.cluster.topic_changes import CHANGES_MAX
from streamlog.cluster.view import ClusterView
from streamlog.groups.catalogs import TopicCatalogCache
from streamlog.model.settings.node import NodeConfig
from tests.unit.streamlog.groups.test_catalogs import blank


def created(topic_id, name):
    return TopicCreated(topic_id, name, (), (), 0)


def apply(view, *records):
    numbered = [(view.metadata_offset, each) for each in records]
    view.on_records_applied(numbered, replay_all(view.state, numbered), view.metadata_offset + 1)


def view_of_two_topics():
    view = ClusterView(NodeConfig())
    view.on_state_replaced(blank(), Position(0))
    apply(view, created(1, "orders"), created(2, "other"))
    return view


def test_a_recreated_topic_is_named_under_both_ids_and_earlier_states_stay_as_they_were():
    view = view_of_two_topics()
    catalogs, mark, before = TopicCatalogCache(view), view.topic_changes.change_count, view.state
    first = catalogs.current()
    apply(view, TopicDeleted(1, 0), created(3, "brief"), TopicDeleted(3, 0), created(4, "orders"))
    assert view.topic_changes.changed_since(mark) == {1: "orders", 3: "", 4: "orders"}
    assert view.topic_changes.changed_since(view.topic_changes.change_count) == {}
    assert catalogs.current() == TopicCatalogCache(view).current()
    assert before.topics_by_name["orders"].topic_id == first.by_name["orders"].topic_id == 1


def test_a_reader_learns_that_it_has_missed_changes():
    view = view_of_two_topics()
    mark = view.topic_changes.change_count
    for _ in range(CHANGES_MAX + 1):
        apply(view, TopicConfigured(2, (), 0))
    assert view.topic_changes.changed_since(mark) is None
    assert view.topic_changes.changed_since(mark + 1) == {2: "other"}
    mark = view.topic_changes.change_count
    view.on_state_replaced(blank(), Position(9_999))
    assert view.topic_changes.changed_since(mark) is None
