"""The application in the containers. It describes each request that it gets; some paths do more."""

import base64
import hashlib
import itertools
import json
import os
import socket
import socketserver
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

WEBSOCKET_SALT = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
numbers = itertools.count()


class Application(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def handle_one_request(self):
        # The keep-alive of gunicorn.
        self.connection.settimeout(2 if hasattr(self, "path") else None)
        super().handle_one_request()

    def log_message(self, *_):
        pass

    def answer(self, status, headers, body=b""):
        self.send_response_only(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)
        self.wfile.flush()

    def body_length(self):
        total = len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        while "Transfer-Encoding" in self.headers:
            size = int(self.rfile.readline(), 16)
            total += len(self.rfile.read(size + 2)) - 2
            if not size:
                break
        return total

    def echo_frames(self):
        proof = base64.b64encode(hashlib.sha1((self.headers["Sec-WebSocket-Key"] + WEBSOCKET_SALT).encode()).digest()).decode()
        self.answer(101, {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Accept": proof})
        while head := self.rfile.read(6):
            text = bytes(one ^ other for one, other in zip(self.rfile.read(head[1] & 127), itertools.cycle(head[2:])))
            self.connection.sendall(bytes([head[0], len(text)]) + text)

    def send_events(self):
        """Without a length or chunks. The next event comes only after a request for /next."""
        self.answer(200, {"Content-Type": "text/event-stream", "Connection": "close"})
        with self.server.next_event:
            while True:
                self.connection.sendall(f"data: {time.time()}\n\n".encode())
                self.server.next_event.wait()

    def do_GET(self):
        self.connection.settimeout(None)
        status, headers = 200, {}
        match self.path.split("/")[1:]:
            case ["socket"]:
                return self.echo_frames()
            case ["events"]:
                return self.send_events()
            case ["next"]:
                with self.server.next_event:
                    self.server.next_event.notify_all()
            case ["sleep", seconds]:
                time.sleep(float(seconds))
            case ["verify"] if self.headers["Cookie"] == "user=known":
                headers = {"Remote-User": f"known for {self.headers['X-Forwarded-Uri']}"}
            case ["verify"]:
                status, headers = 302, {"Location": "/login"}
            case _ if os.environ["VERSION"] == "faulty" and next(numbers) % 10 == 0:
                status = 500
        seen = {name.lower(): self.headers.get_all(name) for name in self.headers}
        seen |= {
            "path": self.path,
            "bytes": self.body_length(),
            "version": os.environ["VERSION"],
            "container": socket.gethostname(),
        }
        body = json.dumps(seen).encode()
        self.answer(status, {**headers, "Content-Length": len(body)}, body)

    do_POST = do_GET


class Relay(socketserver.BaseRequestHandler):
    """The image has no gRPC, so that server runs in the test."""

    def handle(self):
        def copy(source, sink):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

        with socket.create_connection((os.environ["OUTSIDE"], 9000)) as far:
            threading.Thread(target=copy, args=(self.request, far)).start()
            copy(far, self.request)


class Server(ThreadingHTTPServer):
    request_queue_size = 1024
    next_event = threading.Condition()
    server_bind = socketserver.TCPServer.server_bind


secure, context = Server(("", 8443), Application), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/app/inner.crt", "/app/inner.key")
secure.socket = context.wrap_socket(secure.socket, server_side=True)
for server in (secure, Server(("", 9000), Relay), Server(("", 8000), Application)):
    threading.Thread(target=server.serve_forever).start()
threading.Event().wait()
