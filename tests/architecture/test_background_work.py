"""No code of a node starts a task whose unexpected exception could go unnoticed.

Background tasks are started with `replication.background.start_background` or a `TaskOwner`, which
end the node on a defect. Timers and threads need no rule, because `streamlog.adapters.defects` catches
all of their exceptions, as long as no other code replaces its hooks.
"""

import ast

from tests.architecture.test_purity import NODE_PACKAGES, ROOT, modules, name_of
from tests.support.source import mentioning, tree_of

SOURCES = [
    *modules((*NODE_PACKAGES, "streamlog/adapters")),
    ROOT / "streamlog/cli/node/server.py",
]
STARTS_A_TASK = {"create_task", "ensure_future", "run_coroutine_threadsafe", "Task", "Tasks"}
REPLACES_A_HOOK = {"set_exception_handler", "excepthook"}

ENDS_THE_NODE = "It passes the task's exception to code that ends the node."
ONE_CALL = "The task serves one call or connection, which gets its exception."
EXEMPT = {
    "replication/background.py:start_background": ENDS_THE_NODE,
    "replication/multiraft/host.py:__init__": ENDS_THE_NODE,
    "replication/transport/peers.py:__init__": ENDS_THE_NODE,
    "replication/tasks.py:start": ENDS_THE_NODE,
    "streamlog/node/process/life_cycle.py:_wait_for_fatal_error": ENDS_THE_NODE,
    "streamlog/node/process/life_cycle.py:_run_until_stopped": ENDS_THE_NODE,
    "streamlog/node/process/supervisor.py:run": ENDS_THE_NODE,
    "streamlog/cluster/cluster.py:_start_task": ENDS_THE_NODE,
    "streamlog/protocols/native/records/service.py:__init__": ENDS_THE_NODE,
    "streamlog/adapters/defects.py:defects_reported_to": ENDS_THE_NODE,
    "streamlog/node/node.py:_start_task": ENDS_THE_NODE,
    "streamlog/storage/store.py:spawn": ENDS_THE_NODE,
    "streamlog/access/stream_throttle.py:_wait_and_report_throttling": ONE_CALL,
    "streamlog/serving/duplex.py:run_duplex": ONE_CALL,
    "streamlog/protocols/native/log/fetch.py:_read_in_background": ONE_CALL,
    "streamlog/serving/results.py:add": ONE_CALL,
    "streamlog/protocols/native/records/connector.py:__init__": ONE_CALL,
    "streamlog/adapters/tcp/listener.py:__init__": ONE_CALL,
    "streamlog/protocols/byte_streams.py:serve_byte_stream": ONE_CALL,
    "streamlog/adapters/http/operations_server.py:get_response": ONE_CALL,
    "streamlog/adapters/http/asgi_server.py:serving_asgi": "It runs in no node, and it is awaited.",
    "streamlog/adapters/tcp/acceptor.py:_accept_waiting_sockets": ONE_CALL,
    "streamlog/adapters/grpc/server.py:send": ONE_CALL,
    "streamlog/adapters/peers/client.py:__init__": ONE_CALL,
    "streamlog/adapters/peers/server.py:_handle_preface": ONE_CALL,
    "streamlog/protocols/kafka/open_requests.py:__init__": ONE_CALL,
    "streamlog/protocols/servicebus/session.py:__init__": ONE_CALL,
}


def is_unwatched(node):
    if isinstance(node, ast.Call):
        called = getattr(node.func, "attr", None) or getattr(node.func, "id", None)
        return called in STARTS_A_TASK or any(k.arg == "handles_defects" for k in node.keywords)
    return isinstance(node, ast.Attribute) and node.attr in REPLACES_A_HOOK


def unwatched_in(node, function="<module>"):
    """Yield the names of the functions that start a task by themselves or replace a hook."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = node.name
    if is_unwatched(node):
        yield function
    for child in ast.iter_child_nodes(node):
        yield from unwatched_in(child, function)


def test_every_task_is_watched_or_listed_with_its_reason():
    found = {
        f"{name_of(path)}:{function}"
        for path in mentioning(SOURCES, *STARTS_A_TASK, *REPLACES_A_HOOK, "handles_defects")
        for function in unwatched_in(tree_of(path))
    }
    assert sorted(found - set(EXEMPT)) == [], "use start_background or a TaskOwner"


def test_the_search_finds_each_way_to_start_a_task():
    code = """
def a(): asyncio.get_running_loop().create_task(work())
def b(): ensure_future(work())
def c(): TaskOwner(print, handles_defects=True)
def d(): threading.excepthook = print
def e(): start_background(work(), "name"); TaskOwner(print)
"""
    assert list(unwatched_in(ast.parse(code))) == ["a", "b", "c", "d"]
