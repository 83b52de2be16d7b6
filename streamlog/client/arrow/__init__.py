"""Converts records to Apache Arrow. It is imported on first use, because pyarrow is an extra."""

from streamlog.client.extras import require_extra

require_extra("arrow", "pyarrow")
