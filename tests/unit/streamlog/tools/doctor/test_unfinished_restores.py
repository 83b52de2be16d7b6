"""The doctor points out a topic that an interrupted restore has left behind."""


def test_a_topic_is_reported_until_its_restore_has_finished(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_topic("half", config={"restore.in.progress": "true"}))
    (found,) = world.finds("restore_unfinished")
    assert found.problem == "topic half is not completely restored"
    world.complete(world.admin.alter_topic("half", unset=["restore.in.progress"]))
    world.finds()
