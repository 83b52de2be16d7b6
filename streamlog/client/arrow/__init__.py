"""Converts records to Apache Arrow. It is imported on first use, because pyarrow is an extra.

- `pipeline` fetches stored batches, and converts them in threads.
- `batches` builds Arrow record batches whose keys and values are bytes.
- `values` chooses the result's columns, and the decoder that expands the values into them:
  `json_values`, `protobuf_values`, or `registered_values` for schemas from the registry.
- `json_types` infers Arrow types from JSON values. `schema_types` derives them from schemas.
- `widening` finds one type for the values of several types. `fitting` converts values to that type.
"""

from streamlog.client.extras import require_extra

require_extra("arrow", "pyarrow")
