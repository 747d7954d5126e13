"""A proxy before the tests' S3 server, which answers as other providers do."""

import contextlib
import http.client
import http.server
import re
import socketserver
import threading
from urllib.parse import parse_qs, unquote, urlsplit


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        url = urlsplit(self.path)
        name = unquote(url.path).rpartition("/")[2]
        if self.command == "GET" and name in self.server.archived:
            return 403, b"<Error><Code>InvalidObjectState</Code></Error>"
        self.server.archived.discard(name)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        store = self.server.store
        with contextlib.closing(http.client.HTTPConnection(store.address, store.port, timeout=60)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            reply = connection.getresponse()
            status, body = reply.status, reply.read()
        if "prefix" in parse_qs(url.query):
            body = re.sub(rb"List(Object)?VersionsResult", b"ListBucketResult", body)
            for name in list(self.server.archived):
                body = body.replace(f"{name}</Key>".encode(), f"{name}</Key><StorageClass>GLACIER</StorageClass>".encode())
        return status, body

    def do_GET(self):
        status, body = self.answer()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_DELETE = do_GET

    def log_message(self, *_):
        pass


class QuirkyStore(http.server.ThreadingHTTPServer):
    """Lists versions as Google Cloud Storage does. The objects named in `archived` are in Glacier until they are replaced."""

    def __init__(self, store):
        super().__init__((store.address, 0), Handler)
        self.store = store
        self.archived = set()
        self.endpoint = f"http://{store.address}:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_bind(self):
        # That of HTTPServer would ask DNS for the name of the address.
        socketserver.TCPServer.server_bind(self)
