"""Converts keys and values that carry the id of a schema to an application's objects."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from streamlog.client.errors import SchemaMismatch, SchemaRejected, SchemaUnknown, WrongUse
from streamlog.client.extras import require_extra
from streamlog.client.schemas.cache import SchemaCache
from streamlog.client.schemas.objects import ObjectBuilder
from streamlog.client.schemas.serializer import check_class, is_protobuf_class
from streamlog.client.schemas.shapes import shape_of
from streamlog.schemas import InvalidPayload, Schema, SchemaType, split_header

_OBJECT_BUILDERS_BY_SCHEMA_TYPE: Final = {
    kind: ObjectBuilder(is_json=kind == SchemaType.JSON) for kind in SchemaType
}


class SchemaDeserializer:
    """Converts bytes in Confluent's wire format to objects, and fetches the schemas that they name.

    `Client.deserializer` creates it. Pass it to a consumer, a table or a reading as the
    `key_deserializer` or `value_deserializer`. For other bytes, such as a queue's message, use
    `decode`. It works for as long as its client is open.
    """

    def __init__(self, cache: SchemaCache, check_client: Callable[[], None], into: Any) -> None:
        require_extra("schemas", "fastavro", "jsonschema_rs", "re2")
        self._cache = cache
        self._check_client_usable = check_client
        self._message_class = into if is_protobuf_class(into) else None
        self._result_shape = None
        if into is not None and self._message_class is None:
            expected_types = (
                "a dataclass, a Pydantic model, a Protobuf message class, or a type such as str"
            )
            check_class("into", into, expected_types)
            self._result_shape = shape_of(into)
            if self._result_shape.kind == "other":
                raise TypeError(f"into is {into!r:.100}; give {expected_types}")

    @property
    def _schema_deserializer(self) -> SchemaDeserializer:
        """This deserializer itself. The attribute marks it as one that needs schemas fetched first.

        A consumer looks for the attribute on its `key_deserializer` and `value_deserializer`.
        """
        return self

    async def decode(self, data: bytes | None) -> Any:
        """Convert one key or value, after fetching its schema if necessary.

        Args:
            data: The stored bytes, or None.

        Returns:
            The object, or None if `data` is None.

        Raises:
            SchemaMismatch: The bytes do not match their schema, or do not fit the class.
            SchemaUnknown: The registry has no schema with the id that the bytes name.
            ClientError: The schema could not be fetched.

        Example:
            ```python
            deserializer = client.deserializer()
            for message in await queue.receive(timeout_ms=1_000):
                print(await deserializer.decode(message.value))
            ```
        """
        if data is None:
            return None
        await self._load_schema_for(data)
        return self(data)

    def __call__(self, data: bytes) -> Any:
        """Convert bytes whose schema has been fetched. Consumers and tables call this."""
        schema_id, payload = _split_id_and_payload(data)
        if (schema := self._cache.known(schema_id)) is None:
            raise WrongUse(
                f"schema {schema_id} has not been fetched; pass the deserializer itself to the"
                " consumer, without a function around it, or use its method decode"
            )
        try:
            return self._convert(schema, payload)
        except InvalidPayload as error:
            problem = f"{error} It was written with schema {schema_id}."
            raise SchemaMismatch(problem, error.field) from error.__cause__

    def _convert(self, schema: Schema, payload: bytes) -> Any:
        if self._message_class is not None:
            return schema.decode_message(payload, self._message_class)
        value = schema.decode(payload, native=True)
        if self._result_shape is None:
            return value
        return _OBJECT_BUILDERS_BY_SCHEMA_TYPE[schema.schema_type].build(self._result_shape, value)

    async def _load_schema_for(self, data: bytes) -> None:
        self._check_client_usable()
        await self._cache.get(_split_id_and_payload(data)[0])

    # These methods are for `consume.schema_wait`.

    def _lacks_schema(self, header: bytes) -> bool:
        """Return whether the schema id in a value's first bytes must be fetched before deserializing."""
        return (
            parsed_header := split_header(header)
        ) is not None and not self._cache.has_fresh_result(parsed_header[0])

    async def _fetch_schema(self, header: bytes) -> None:
        """Fetch the schema whose id is in a value's first bytes into the cache. Raises ClientError.

        An unknown id or an invalid schema is not raised here, but when that value is deserialized.
        """
        try:
            await self._load_schema_for(header)
        except (SchemaUnknown, SchemaRejected):
            return  # The cache remembers the error, and the call raises it.


def _split_id_and_payload(data: bytes) -> tuple[int, bytes]:
    if not isinstance(data, bytes | bytearray | memoryview):
        raise TypeError(
            f"data is of type {type(data).__name__}; give the bytes of a key or a value"
        )
    if (id_and_payload := split_header(bytes(data))) is None:
        raise SchemaMismatch(
            f"The bytes begin with {bytes(data[:20])!r}, and not with the id of a schema. They were"
            " not written by a serializer of the schema registry."
        )
    return id_and_payload
