"""Every value in docs/reference/limits.md equals its constant, or the default of its setting."""

from __future__ import annotations

import re
from pathlib import Path

from consumer_groups import limits as groups
from streamlog.access import control, login
from streamlog.adapters.grpc import connection_limits, gateway_server
from streamlog.adapters.grpc import options as grpc_options
from streamlog.adapters.grpc.options import CALLS_MAX
from streamlog.adapters.http import operations_server
from streamlog.adapters.tcp import pool, websocket_upgrade
from streamlog.backup import cuts, erasures
from streamlog.cli.node import dev
from streamlog.client.produce import record_encoder
from streamlog.cluster import drain, group_members
from streamlog.cluster.metadata import access, checks, moves, nodes
from streamlog.gateways import logins as gateway_logins
from streamlog.gateways.pubsub import caller as pubsub_caller
from streamlog.gateways.pubsub import filters as pubsub_filters
from streamlog.gateways.pubsub import flow_control as pubsub_flow_control
from streamlog.gateways.pubsub import leases as pubsub_leases
from streamlog.gateways.pubsub import messages as pubsub_messages
from streamlog.gateways.pubsub import topics as pubsub_topics
from streamlog.gateways.registry import application as registry_gateway
from streamlog.gateways.rest import application as rest_gateway
from streamlog.gateways.sqs import attributes, call, resources, sending
from streamlog.groups import membership
from streamlog.messaging import (
    core as messaging_core,
)
from streamlog.messaging.catalog import decisions as catalog_rules
from streamlog.messaging.catalog import router
from streamlog.messaging.connection import flow, live_subscriber
from streamlog.messaging.connection import subscription as messaging_subscription
from streamlog.messaging.connection import transaction as bundle
from streamlog.messaging.connection.browsing import BROWSE_MESSAGES_MAX
from streamlog.messaging.connection.lists import lists
from streamlog.messaging.connection.lists import queues as list_queues
from streamlog.messaging.connection.locked_session import ID_LENGTH_MAX
from streamlog.messaging.connection.locks import REJECTION_HEADERS_BYTES_MAX
from streamlog.messaging.connection.mqtt import connection as hub_client
from streamlog.messaging.connection.mqtt import inbox
from streamlog.messaging.connection.schedules import SCHEDULED_MAX
from streamlog.messaging.connection.streams import groups as stream_groups
from streamlog.messaging.connection.streams import reading as stream_reading
from streamlog.messaging.connection.streams.group_reading import GROUP_REPLY_BYTES
from streamlog.messaging.hosts import memory_store
from streamlog.messaging.hosts import storage as queue_storage
from streamlog.messaging.hosts.storage import UNSETTLED_MAX
from streamlog.messaging.hub import (
    forwards,
    mailboxes,
    retained,
    subscriptions,
)
from streamlog.messaging.hub import (
    sessions as hub_sessions,
)
from streamlog.messaging.transport import destinations, live_relay, live_routes, stream_entries
from streamlog.messaging.transport import transactional_producers as own_producers
from streamlog.messaging.transport.stream import COUNTED_RECORDS_MAX
from streamlog.model import batch, kafka_compression, record_filter, record_set, schedule, subjects
from streamlog.model.access import checks as access_checks
from streamlog.model.access import tokens
from streamlog.model.messaging import arguments as declared
from streamlog.model.messaging import entities, envelope, sql_filters
from streamlog.model.settings import address, node, queue, topic
from streamlog.partitions import cleaner, cleaning_plan, record_ids
from streamlog.partitions import transactions as partition_transactions
from streamlog.partitions.orders import UNERASED_KEYS_MAX
from streamlog.partitions.tiering.change import OBJECTS_MAX
from streamlog.protocols import connections
from streamlog.protocols.amqp import fields as amqp_fields
from streamlog.protocols.amqp import handshake as amqp_handshake
from streamlog.protocols.amqp import methods as amqp_methods
from streamlog.protocols.amqp import shared as amqp_shared
from streamlog.protocols.amqp1 import connection as amqp1_connection
from streamlog.protocols.amqp1 import consuming as amqp1_consuming
from streamlog.protocols.amqp1 import frames as amqp1_frames
from streamlog.protocols.amqp1 import sections as amqp1_sections
from streamlog.protocols.amqp1 import session as amqp1_session
from streamlog.protocols.amqp1 import transactions as amqp1_transactions
from streamlog.protocols.amqp1 import values as amqp1_values
from streamlog.protocols.kafka import connection as kafka_connection
from streamlog.protocols.kafka import service as kafka_service
from streamlog.protocols.messaging import connection as messaging_connection
from streamlog.protocols.messaging import resources as messaging_resources
from streamlog.protocols.messaging.resources import HELD_BYTES_MAX
from streamlog.protocols.mqtt import connection as mqtt_connection
from streamlog.protocols.mqtt import packets as mqtt_packets
from streamlog.protocols.mqtt import publishing as mqtt_publishing
from streamlog.protocols.mqtt import requests as mqtt_requests
from streamlog.protocols.native import access as access_service
from streamlog.protocols.native.log import fetch
from streamlog.protocols.native.records import subscribe
from streamlog.protocols.nats import connection as nats_connection
from streamlog.protocols.nats import pubsub as nats_pubsub
from streamlog.protocols.nats import wire as nats_wire
from streamlog.protocols.redis import connection as redis_connection
from streamlog.protocols.redis import lists as redis_lists
from streamlog.protocols.redis import resp as redis_resp
from streamlog.protocols.servicebus import connection as servicebus_connection
from streamlog.protocols.servicebus import messages as servicebus_messages
from streamlog.protocols.servicebus import requests as servicebus_requests
from streamlog.protocols.servicebus.scopes import SCOPES_MAX
from streamlog.protocols.stomp import connection as stomp_connection
from streamlog.protocols.stomp import frames as stomp_frames
from streamlog.protocols.stomp import sending as stomp_sending
from streamlog.protocols.stomp import subscriptions as stomp_subscriptions
from streamlog.queues import allowance
from streamlog.queues.core import definition, dispatcher, state
from streamlog.queues.core.pending import HOLDERS_MAX
from streamlog.queues.core.sessions import COORDINATOR_BYTES_MAX, STATE_BYTES_MAX, STATES_BYTES_MAX
from streamlog.queues.schedule import decisions
from streamlog.queues.schedule import service as schedule_service
from streamlog.queues.stream_groups import calls as group_calls
from streamlog.queues.workers import RECEIVERS_MAX
from streamlog.registry import service as registry_service
from streamlog.registry import validation
from streamlog.schemas import limits as formats
from streamlog.schemas.avro import types as avro_types
from streamlog.schemas.json_schema import documents, patterns
from streamlog.schemas.protobuf import grammar, linking
from streamlog.schemas.protobuf import tokens as proto_tokens
from streamlog.storage.group import cleaning
from streamlog.storage.segments import log_state
from streamlog.storage.tier.cache import LOADS_MAX
from streamlog.tools.outbox import table
from streamlog.tools.record_formats import input_lines
from streamlog.transactions import machine as transaction_machine
from streamlog.transactions import pause, transactions

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "limits.md"
SETTINGS = {**node.NODE_SETTINGS, **topic.TOPIC_SETTINGS, **queue.QUEUE_SETTINGS}
SECOND = 1_000
UNITS = {
    **dict.fromkeys(("", "bytes", "characters"), 1),
    "KiB": 1 << 10,
    "MiB": 1 << 20,
    "GiB": 1 << 30,
    "s": SECOND,
    "min": 60 * SECOND,
    "h": 3_600 * SECOND,
    "days": 86_400 * SECOND,
}
CONSTANTS = {
    "Largest value of `max.batch.bytes`": topic.BATCH_BYTES_MAX,
    "Size of a batch before compression": batch.PAYLOAD_BYTES_MAX,
    "Records per batch": batch.RECORDS_PER_BATCH_MAX,
    "Headers per record": record_set.HEADERS_MAX,
    "Size of a header's name": record_encoder.HEADER_NAME_BYTES_MAX,
    "Size of a record id": batch.ID_BYTES_MAX,
    "Size of a Kafka batch before compression": kafka_compression.RECORDS_BYTES_MAX,
    "Records per Kafka batch": batch.KAFKA_RECORDS_PER_BATCH_MAX,
    "Headers per Kafka record": record_set.KAFKA_HEADERS_MAX,
    "Uncommitted batches per producer and partition": log_state.PRODUCER_BATCHES_MAX,
    "Idempotent producers that a partition remembers": log_state.PRODUCERS_MAX,
    "Record ids in the deduplication window, per partition": record_ids.PARTITION_IDS_MAX,
    "Record ids in the deduplication window, per node": record_ids.NODE_IDS_MAX,
    "Topics per cluster": checks.TOPICS_MAX,
    "Partitions per cluster": checks.PARTITIONS_MAX,
    "Partitions per topic": checks.PARTITIONS_PER_TOPIC_MAX,
    "Replicas per partition": checks.REPLICATION_FACTOR_MAX,
    "Length of a topic's name": checks.TOPIC_NAME_CHARACTERS_MAX,
    "Controllers": nodes.CONTROLLERS_MAX,
    "Listeners per node": address.LISTENERS_MAX,
    "Consumer groups per coordinator": groups.GROUPS_MAX,
    "Committed offsets per coordinator": groups.COMMITTED_OFFSETS_MAX,
    "Members per consumer group": groups.MEMBERS_PER_GROUP_MAX,
    "Topics per subscription": groups.TOPICS_PER_SUBSCRIPTION_MAX,
    "Topics per consumer group": groups.TOPICS_PER_GROUP_MAX,
    "Partitions per consumer group": groups.PARTITIONS_PER_GROUP_MAX,
    "Different topic patterns": groups.PATTERNS_PER_GROUP_MAX,
    "Length of a topic pattern": groups.PATTERN_CHARACTERS_MAX,
    "Length of a consumer group's name": groups.NAME_CHARACTERS_MAX,
    "Metadata per committed offset": groups.METADATA_BYTES_MAX,
    "Metadata per commit request": groups.METADATA_BYTES_PER_REQUEST_MAX,
    "Session timeout": groups.SESSION_TIMEOUT_MS_MAX,
    "Rebalance timeout": groups.REBALANCE_TIMEOUT_MS_MAX,
    "Metadata and assignments per classic": groups.CLASSIC_BYTES_PER_GROUP_MAX,
    "Metadata and assignments of classic": groups.CLASSIC_BYTES_MAX,
    "Queues per coordinator": state.QUEUES_MAX,
    "Bindings per queue": definition.BINDINGS_MAX,
    "Conditions per filter": record_filter.CONDITIONS_MAX,
    "Size of a queue's definition": definition.DEFINITION_BYTES_MAX,
    "Such messages per node": allowance.OPEN_MESSAGES_MAX,
    "Partitions that queues read": allowance.READERS_MAX,
    "Duration of a lease": queue.DURATION_MS_MAX,
    "Messages per `Receive` call": queue.RECEIVE_MESSAGES_MAX,
    "Credit of a `Consume` stream": queue.CREDIT_MAX,
    "Time for which a `Consume` stream": queue.RESULTS_WAIT_MS_MAX,
    "Waiting time of a `Receive` call": queue.RECEIVE_WAIT_MS_MAX,
    "`Receive` calls that wait": RECEIVERS_MAX,
    "Receipts per `Settle` call": queue.SETTLE_RECEIPTS_MAX,
    "Error text": dispatcher.ERROR_BYTES_MAX,
    "Delay of a scheduled message": schedule.DELAY_MS_MAX,
    "Size of a scheduled record": schedule_service.RECORD_BYTES_MAX,
    "Size of a scheduled message's id": schedule_service.ID_BYTES_MAX,
    "Scheduled messages per coordinator": decisions.PENDING_MAX,
    "Size of the scheduled messages": decisions.PENDING_BYTES_MAX,
    "Messages sent or cancelled": decisions.ENDED_MAX,
    "Objects per partition": OBJECTS_MAX,
    "Blocks that a node reads": LOADS_MAX,
    "Keys per partition that wait": UNERASED_KEYS_MAX,
    "Files of cleaned records": cleaning.HISTORY_FILE_COUNT_MAX,
    "Time that a replica has": cleaning_plan.GRACE_MS_MAX,
    "Time that a leader keeps": cleaner.FOLLOWER_WAIT_MS,
    "The same time if the segments": cleaner.ERASURE_WAIT_MS,
    "Size of a schema": subjects.SCHEMA_BYTES_MAX,
    "Schemas that one schema refers to": subjects.REFERENCES_MAX,
    "Size of the schemas that one": subjects.REFERENCED_BYTES_MAX,
    "Length of a subject's name": subjects.SUBJECT_CHARACTERS_MAX,
    "Versions per subject": subjects.VERSIONS_MAX,
    "Size of the registry": subjects.REGISTRY_BYTES_MAX,
    "Calls in progress at the registry": registry_service.CALLS_BYTES_MAX,
    "Ids of subjects that a node": validation.ID_CACHE_BYTES_MAX,
    "Text of the schemas that a node": validation.SCHEMA_CACHE_BYTES_MAX,
    "Connections to a registry gateway": rest_gateway.CONNECTIONS_MAX,
    "Size of a request to a registry": registry_gateway.BODY_BYTES_MAX,
    "Logins whose connections a registry": gateway_logins.CLIENTS_MAX,
    "Size of a Pub/Sub filter": pubsub_filters.FILTER_BYTES_MAX,
    "Alternatives of a Pub/Sub filter": pubsub_filters.ALTERNATIVES_MAX,
    "Messages per Pub/Sub publish request": pubsub_topics.PUBLISH_MESSAGES_MAX,
    "Size of a Pub/Sub publish request": pubsub_topics.PUBLISH_BYTES_MAX,
    "Attributes per Pub/Sub message": pubsub_messages.ATTRIBUTES_MAX,
    "Ack ids per Pub/Sub request": pubsub_leases.ACK_IDS_MAX,
    "Outstanding messages per Pub/Sub stream": pubsub_flow_control.OUTSTANDING_MAX,
    "Pulls and streams of one login at a gateway": pubsub_caller.PULLS_MAX,
    "Publish requests in progress at a Pub/Sub gateway": pubsub_caller.PUBLISHING_BYTES_MAX,
    "Connections to a Pub/Sub": gateway_server.CONNECTIONS_MAX,
    "Calls and streams in progress at a Pub/Sub": CALLS_MAX,
    "Logins whose connections a Pub/Sub": gateway_logins.CLIENTS_MAX,
    "Users, API keys": access.ENTRIES_MAX,
    "Denials beyond that limit": access.EXTRA_DENIALS_MAX,
    "Length of a transactional id": transactions.ID_CHARACTERS_MAX,
    "Transactional ids per coordinator": transaction_machine.IDS_MAX,
    "Replaced producers of one transactional id": transaction_machine.COMMITTERS_MAX,
    "Partitions per transaction": transaction_machine.PARTITIONS_MAX,
    "Consumer groups per transaction": transaction_machine.GROUPS_MAX,
    "Offsets of one consumer group in open": groups.STAGED_OFFSETS_MAX,
    "Open transactions per partition": partition_transactions.OPEN_TRANSACTIONS_MAX,
    "Aborted transactions per partition": partition_transactions.ABORTED_MAX,
    "Virtual hosts, exchanges, queues and": catalog_rules.ENTRIES_MAX,
    "Stored queues of AMQP clients": catalog_rules.STORED_QUEUES_MAX,
    "Arguments of one declaration, as": declared.ARGUMENTS_BYTES_MAX,
    "MQTT sessions in a partition": hub_sessions.SESSIONS_MAX,
    "Size of a will": hub_client.WILL_BYTES_MAX,
    "MQTT subscriptions in a partition": subscriptions.SUBSCRIPTIONS_MAX,
    "Subscriptions of one MQTT session": subscriptions.SESSION_SUBSCRIPTIONS_MAX,
    "Members of a shared subscription": subscriptions.SHARED_MEMBERS_MAX,
    "Memory for the QoS 1 and 2 messages of a partition": mailboxes.MEMORY_BYTES_MAX,
    "Deliveries in flight to one MQTT 5 client": mailboxes.IN_FLIGHT_MAX,
    "Messages that wait for a slow MQTT connection": inbox.INBOX_BYTES_MAX,
    "Retained messages in the cluster": retained.RETAINED_BYTES_MAX,
    "Unfinished QoS 2 and retained messages": forwards.FORWARDS_BYTES_MAX,
    "Messages of one transaction that are delayed": bundle.HUB_BYTES_MAX,
    "Commits with several destinations": own_producers.PRODUCERS_MAX,
    "Messages in one transient queue": memory_store.QUEUE_BYTES_MAX,
    "Messages in all transient queues": memory_store.NODE_BYTES_MAX,
    "Published data of one connection": flow.SESSION_UNSTORED_BYTES_MAX,
    "Published data of a node": destinations.UNSTORED_BYTES_MAX,
    "Consumers per node": messaging_core.CONSUMERS_MAX,
    "Unacknowledged messages per channel": messaging_subscription.UNSETTLED_MAX,
    "Unacknowledged messages per stored queue,": queue_storage.UNSETTLED_MAX,
    "Time to acknowledge a channel's": declared.CONSUMER_TIMEOUT_MS,
    "Routing keys in the header": router.CC_KEYS_MAX,
    "Entries per change": access_service.ENTRIES_PER_CALL_MAX,
    "Length of a role's name": access_checks.ROLE_CHARACTERS_MAX,
    "Length of a token": tokens.TOKEN_CHARACTERS_MAX,
    "Logins in progress per node": login.LOGINS_MAX,
    "Logins in progress per address": login.LOGINS_PER_ADDRESS_MAX,
    "Time without a successful call": connection_limits.ANONYMOUS_IDLE_S * SECOND,
    "Data of all connections": connection_limits.ANONYMOUS_BYTES_MAX,
    "Calls, long polls and streams": grpc_options.CALLS_MAX,
    "Streams per user": control.STREAMS_PER_USER_MAX,
    "Streams per connection": grpc_options.STREAMS_PER_CONNECTION_MAX,
    "Streams of consumer group members": membership.STREAMS_MAX,
    "`Subscribe` streams": subscribe.SUBSCRIPTIONS_MAX,
    "Partitions per `Fetch` stream": fetch.PARTITIONS_PER_STREAM_MAX,
    "Connections per protocol that wait for their login to be checked": connections.QUEUED_LOGINS_MAX,
    "Connections that have sent over 4 KiB before a required login": pool.LARGE_BEFORE_LOGIN_MAX,
    "Connections that wait for a handshake": pool.PENDING_HANDSHAKES_MAX,
    "TLS handshakes in progress per node": pool.TLS_HANDSHAKES_MAX,
    "TLS handshakes in progress per address": pool.TLS_HANDSHAKES_PER_ADDRESS_MAX,
    "Size of the HTTP request that opens a WebSocket": websocket_upgrade.REQUEST_BYTES_MAX,
    "Kafka connections that have not logged in": connections.CONNECTIONS_BEFORE_LOGIN_MAX,
    "Idle time of a Kafka connection": kafka_connection.IDLE_TIMEOUT_MS,
    "Connections to `operations.bind`": operations_server.CONNECTIONS_MAX,
    "Size of an AMQP message's body": envelope.BODY_BYTES_MAX,
    "Size of an AMQP frame": amqp_methods.FRAME_BYTES_MAX,
    "Levels of nested AMQP tables and arrays": amqp_fields.NESTING_MAX,
    "Size of an AMQP handshake": amqp_handshake.HANDSHAKE_BYTES_MAX,
    "AMQP connections that have not logged in": connections.CONNECTIONS_BEFORE_LOGIN_MAX,
    "Channels per connection": amqp_handshake.CHANNELS_MAX,
    "Channels per node": amqp_shared.NODE_CHANNELS_MAX,
    "Partly received messages and open transactions per connection": messaging_resources.HELD_BYTES_MAX,
    "Partly received messages and open transactions per node": messaging_resources.NODE_HELD_BYTES_MAX,
    "Unread output per connection": messaging_connection.UNREAD_BYTES_MAX,
    "Unread output per node": messaging_connection.NODE_UNREAD_BYTES_MAX,
    "Size of an MQTT PUBLISH": mqtt_connection.PACKET_BYTES_MAX,
    "Size of any other MQTT packet": mqtt_requests.FIELDS_BYTES_MAX,
    "User properties or topic filters": mqtt_packets.ITEMS_PER_PACKET_MAX,
    "Topic aliases": mqtt_publishing.TOPIC_ALIASES_MAX,
    "Messages in flight from an MQTT 5": mqtt_publishing.RECEIVE_MAX,
    "Unanswered packets of an MQTT": mqtt_connection.UNANSWERED_MAX,
    "Messages in flight to an MQTT 3": mqtt_connection.V3_IN_FLIGHT_MAX,
    "Size of a STOMP message's body": envelope.BODY_BYTES_MAX,
    "Size of a STOMP frame's headers": stomp_frames.COMMAND_AND_HEADERS_BYTES_MAX,
    "Headers per STOMP frame": stomp_frames.HEADERS_MAX,
    "Characters in the id of a subscription": stomp_frames.ID_LENGTH_MAX,
    "Open transactions per STOMP": stomp_sending.TRANSACTIONS_MAX,
    "Temporary queues per STOMP": stomp_subscriptions.TEMPORARY_QUEUES_MAX,
    "Pending receipts per STOMP": stomp_connection.RECEIPTS_MAX,
    "Size of a NATS message": nats_wire.PAYLOAD_BYTES_MAX,
    "Size of a NATS control line": nats_wire.LINE_BYTES_MAX,
    "Size of a NATS CONNECT": nats_wire.CONNECT_BYTES_MAX,
    "Bytes in the id of a NATS subscription": nats_pubsub.SID_BYTES_MAX,
    "Unanswered pings to a silent NATS client": nats_connection.UNANSWERED_PINGS_MAX,
    "Elements of one push or pop": list_queues.ELEMENTS_MAX,
    "Size of the elements of one push or pop": redis_resp.LIMITS_AFTER_LOGIN.argument_bytes,
    "Oldest elements that LRANGE can read": lists.READABLE_ELEMENTS_MAX,
    "Keys of one BLPOP, BRPOP, DEL, UNLINK or EXISTS": redis_lists.KEYS_MAX,
    "Pops whose replies wait for a client that does not read": redis_lists.UNREAD_POPS_MAX,
    "Size of an argument of a Redis command": redis_resp.LIMITS_AFTER_LOGIN.argument_bytes,
    "Size of a Redis command": redis_resp.COMMAND_BYTES_MAX,
    "Arguments of a Redis command": redis_resp.ARGUMENTS_MAX,
    "Size of an inline command": redis_resp.INLINE_BYTES_MAX,
    "Arguments before a required login": redis_resp.LIMITS_BEFORE_LOGIN.arguments,
    "Size of an argument before a required login": redis_resp.LIMITS_BEFORE_LOGIN.argument_bytes,
    "Commands that are queued after MULTI": HELD_BYTES_MAX,
    "Pipelined writes that wait for their commit": redis_connection.PENDING_REPLIES_MAX,
    "Input behind a blocked command": redis_connection.BLOCKED_INPUT_BYTES,
    "Fields of a stream's entry": stream_entries.FIELDS_MAX,
    "Size of a reply to XRANGE or XREAD": stream_reading.REPLY_BYTES_MAX,
    "Pending entries of a stream's group": group_calls.PENDING_MAX,
    "Consumers of a stream's group": HOLDERS_MAX,
    "Bytes in the name of a stream's group": stream_groups.NAME_BYTES_MAX,
    "Size of a reply to XREADGROUP": GROUP_REPLY_BYTES,
    "Streams in one XREAD": stream_reading.STREAMS_MAX,
    "Counted entries of a stream with gaps": COUNTED_RECORDS_MAX,
    "Subscriptions to channels and patterns per node": live_routes.SUBSCRIPTIONS_MAX,
    "Different subscribed channels per node": live_routes.ROUTES_MAX,
    "Messages that wait for one subscriber of channels": live_subscriber.WAITING_BYTES_MAX,
    "Messages that wait for all such subscribers of a node": live_relay.NODE_BYTES_MAX,
    "Size of a Service Bus message or batch": servicebus_messages.MESSAGE_BYTES_MAX,
    "Messages in a Service Bus batch": servicebus_messages.BATCH_MESSAGES_MAX,
    "Messages in a Service Bus peek": BROWSE_MESSAGES_MAX,
    "Scheduled messages in a Service Bus request": SCHEDULED_MAX,
    "Reason, description and properties added": REJECTION_HEADERS_BYTES_MAX,
    "Size of a Service Bus management request": servicebus_requests.REQUEST_BYTES_MAX,
    "Rules of a Service Bus subscription": entities.RULES_MAX,
    "Characters in a Service Bus SQL filter": sql_filters.FILTER_CHARACTERS_MAX,
    "Resources for which a Service Bus connection has signatures": SCOPES_MAX,
    "Frames before a Service Bus login": servicebus_connection.FRAMES_BEFORE_LOGIN_MAX,
    "Silence of a Service Bus client": servicebus_connection.IDLE_TIMEOUT_MS,
    "Characters of a Service Bus session id": ID_LENGTH_MAX,
    "State of a Service Bus session": STATE_BYTES_MAX,
    "States of all sessions of a queue": STATES_BYTES_MAX,
    "Session states of all queues of a coordinator": COORDINATOR_BYTES_MAX,
    "Messages among which a queue finds sessions": UNSETTLED_MAX,
    "Size of an AMQP 1.0 message": envelope.BODY_BYTES_MAX,
    "Properties and annotations of an AMQP 1.0 message": amqp1_sections.METADATA_BYTES_MAX,
    "Sections of an AMQP 1.0 body": amqp1_sections.SECTIONS_MAX,
    "Values outside an AMQP 1.0 body": amqp1_values.VALUES_MAX,
    "Levels of nesting outside an AMQP 1.0 body": amqp1_values.DEPTH_MAX,
    "Size of an AMQP 1.0 frame": amqp1_frames.FRAME_BYTES_MAX,
    "Size of an AMQP 1.0 handshake": amqp1_connection.HANDSHAKE_BYTES_MAX,
    "Silence of an AMQP 1.0 client": amqp1_connection.IDLE_TIMEOUT_MS,
    "Sessions per AMQP 1.0 connection": amqp1_connection.SESSIONS_MAX,
    "Links per AMQP 1.0 connection": amqp1_session.LINKS_MAX,
    "Open transactions per AMQP 1.0 connection": amqp1_transactions.TRANSACTIONS_MAX,
    "Undeliverable messages that a link keeps": amqp1_consuming.UNDELIVERABLE_MAX,
    "Large Kafka responses": kafka_service.UNREAD_RESPONSE_BYTES_MAX,
    "Partitions that a node copies from": group_members.CONCURRENT_COPIES_MAX,
    "Partitions that drains move": drain.MOVING_PARTITIONS_MAX,
    "Partitions per move command": moves.ASSIGNMENTS_MAX,
    "Size of an SQS message": attributes.MESSAGE_BYTES_MAX,
    "Entries per SQS batch": call.BATCH_ENTRIES_MAX,
    "Attributes per SQS message": sending.ATTRIBUTES_MAX,
    "Visibility timeout": attributes.VISIBILITY_S_MAX * SECOND,
    "Delay of an SQS message": attributes.DELAY_S_MAX * SECOND,
    "Duration of a long poll": attributes.WAIT_S_MAX * SECOND,
    "Tags per queue or topic": resources.TAGS_MAX,
    "Levels of nesting in a schema's JSON": formats.DEPTH_MAX,
    "Length of a full name in Avro": avro_types.NAME_CHARACTERS_MAX,
    "Length of a full name in Protobuf": proto_tokens.NAME_CHARACTERS_MAX,
    "Messages, fields and other declarations": linking.DECLARATIONS_MAX,
    "Levels of nested Protobuf messages": grammar.NESTING_MAX,
    "Subschemas of a JSON schema": documents.SUBSCHEMAS_MAX,
    "Length of a URI in a JSON schema": documents.URI_CHARACTERS_MAX,
    "Different patterns and lookaheads in a JSON schema": patterns.PATTERNS_MAX,
    "Lookaheads in one such pattern": patterns.LOOKAHEADS_MAX,
    "Length of one such pattern": patterns.PATTERN_CHARACTERS_MAX,
    "Memory of one such pattern": patterns.PATTERN_MEMORY_BYTES_MAX,
    "Steps of a compatibility check": formats.CHECK_STEPS_MAX,
    "Problems that a compatibility check reports": formats.PROBLEMS_MAX,
    "Steps of reading or writing one payload": formats.PAYLOAD_STEPS_MAX,
    "Steps of reading for each byte of a payload": formats.PAYLOAD_STEPS_PER_BYTE,
    "The pause of transactions' commits": pause.PAUSE_S_MAX * SECOND,
    "Patterns of excluded topics": cuts.EXCLUDE_PATTERNS_MAX,
    "Entries in the list of erasures": erasures.ENTRIES_MAX,
    "Size of that list": erasures.BYTES_MAX,
    "Size of a line": input_lines.LINE_BYTES_MAX,
    "Size of a row": table.ROW_BYTES_MAX,
    "Nodes of `streamlog dev`": dev.NODES_MAX,
}
"""The fixed limits, by the first words of their rows. Durations are in milliseconds."""


def test_every_value_is_that_of_the_code() -> None:
    unused = dict(CONSTANTS)
    for limit, value in re.findall(
        r"^\| (?!Limit \|)(.+?) \| (.+?) \|", PAGE.read_text(), re.MULTILINE
    ):
        parsed = re.fullmatch(r"([\d,]+) ?(\w*)(?: \(`([a-z.]+)`\))?", value)
        assert parsed is not None, limit
        number, unit, setting = parsed.groups()
        keys = [key for key in unused if limit.startswith(key)]
        assert setting or len(keys) == 1, f"{limit}: add its constant to CONSTANTS"
        expected = SETTINGS[setting].default if setting else unused.pop(keys[0])
        assert int(number.replace(",", "")) * UNITS[unit] == expected, limit
    assert not unused
