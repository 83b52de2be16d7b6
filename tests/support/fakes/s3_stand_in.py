"""A small S3 server on loopback that refuses what some real stores refuse, and MinIO does not."""

import base64
import hashlib
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

NO_CONDITIONS = "It refuses If-None-Match in a write, as Alibaba's OSS does."
OBJECT_LOCK = "It needs a checksum in each write, as a bucket with a default retention does."
NO_CHECKSUMS = "It refuses the checksum headers, which older servers do not know."
WRITTEN_AT = "2026-01-01T00:00:00.000Z"


class _Server(ThreadingHTTPServer):
    traits: tuple[str, ...]
    objects: dict[str, bytes]
    busy_for: int
    environment: dict[str, str]


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def log_message(self, *_):
        pass

    def _answer(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "ETag": '"1"', **dict(headers)}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def _refuse(self, status, code, message):
        body = f"<Error>\n <Code>{code}</Code>\n <Message>{message}</Message>\n</Error>"
        self._answer(status, body.encode())

    def _serve(self):
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        name, objects = url.path.removeprefix("/bucket/"), self.server.objects
        if self.server.busy_for > 0:
            self.server.busy_for -= 1
            self._refuse(503, "SlowDown", "Please reduce your request rate.")
        elif self.command == "PUT":
            self._write(name, body)
        elif self.command == "POST":
            self._refuse(405, "MethodNotAllowed", "The method is not allowed here.")
        elif self.command == "DELETE":
            objects.pop(name, None)
            self._answer(204)
        elif "list-type" in url.query:
            self._list(parse_qs(url.query).get("prefix", [""])[0])
        elif name in objects:
            self._read(objects[name])
        else:
            self._refuse(404, "NoSuchKey", "The key does not exist.")

    do_GET = do_PUT = do_POST = do_DELETE = _serve  # noqa: N815 - the library chooses the names

    def _write(self, name, body):
        traits, checksum = self.server.traits, self.headers["x-amz-checksum-sha256"]
        is_exclusive = "If-None-Match" in self.headers
        if (is_exclusive and NO_CONDITIONS in traits) or (checksum and NO_CHECKSUMS in traits):
            self._refuse(501, "NotImplemented", "A header asks for what is not implemented.")
        elif (
            OBJECT_LOCK in traits
            and checksum != base64.b64encode(hashlib.sha256(body).digest()).decode()
        ):
            why = "Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock"
            self._refuse(400, "InvalidRequest", why)
        elif is_exclusive and name in self.server.objects:
            self._refuse(412, "PreconditionFailed", "The object exists.")
        else:
            self.server.objects[name] = body
            self._answer(200)

    def _read(self, content):
        headers = {"Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        if wanted := self.headers["Range"]:
            first, last = map(int, wanted.removeprefix("bytes=").split("-"))
            last = min(last, len(content) - 1)
            headers["Content-Range"] = f"bytes {first}-{last}/{len(content)}"
            content = content[first : last + 1]
        self._answer(206 if wanted else 200, content, headers)

    def _list(self, prefix):
        entries = "".join(
            f"<Contents><Key>{name}</Key><Size>{len(content)}</Size>"
            f"<LastModified>{WRITTEN_AT}</LastModified></Contents>"
            for name, content in sorted(self.server.objects.items())
            if name.startswith(prefix)
        )
        self._answer(200, f"<ListBucketResult>{entries}</ListBucketResult>".encode())


@contextmanager
def s3_stand_in(*traits, certificate=None):
    """Yield a server with the bucket "bucket". It never has bulk deletes, and checks no signature.

    `environment` leads a client to it, `objects` is its content, and it answers 503 to the next
    `busy_for` requests. `certificate` is the path of a certificate and its key without the ending.
    """
    with _Server(("127.0.0.1", 0), _Handler) as server:
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        server.traits, server.objects, server.busy_for = traits, {}, 0
        server.environment = {
            "AWS_ENDPOINT_URL": f"http{'s' * bool(certificate)}://127.0.0.1:{server.server_port}",
            "AWS_ACCESS_KEY_ID": "tester",
            "AWS_SECRET_ACCESS_KEY": "a-secret-for-tests",
        }
        (thread := threading.Thread(target=server.serve_forever, args=(0.01,))).start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
