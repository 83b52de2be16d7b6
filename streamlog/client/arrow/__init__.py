"""Records as columns of Apache Arrow. Imported on first use: pyarrow is an extra."""

from streamlog.client.extras import require_extra

require_extra("arrow", "pyarrow")
