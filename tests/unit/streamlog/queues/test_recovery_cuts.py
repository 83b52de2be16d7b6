"""A queue goes back at least as far as a forced recovery has cut its topic."""

from replication.types import Term
from streamlog.queues.partition_server import recovery_cuts

EPOCH = 1 << 32


def test_the_cut_is_where_the_first_term_of_a_later_epoch_begins():
    firsts = {1: 0, EPOCH + 2: 10, EPOCH + 3: 20, 3 * EPOCH + 4: 30}
    terms = [(Term(term), first) for term, first in firsts.items()]
    assert recovery_cuts(terms, epochs=3, start=5) == [10, 30, 30]


def test_a_cut_that_the_cleaner_has_hidden_is_the_start_of_the_partition():
    """The Raft log begins at offset 20, but the history still has the records from offset 5 on."""
    assert recovery_cuts([(Term(EPOCH + 3), 20)], epochs=1, start=5) == [5]
