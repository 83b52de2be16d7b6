# Nothing to build: the client library is installed in the environment of $PYTHON.
set -eu
printf '#!/bin/sh\nPYTHONPATH="%s" exec "%s" -m examples.clients.python.client "$@"\n' \
  "$(pwd)/../../.." "$PYTHON" >"$OUT/client"
chmod +x "$OUT/client"
