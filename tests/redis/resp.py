"""A Redis client that shows replies as they are. Texts are Latin-1; lines keep their first sign, as in `+OK` and `-ERR ...`."""

import socket


class Line(str):
    """A status or an error, as opposed to a string."""


def is_error(reply):
    return isinstance(reply, Line) and reply.startswith("-")


def encode(command):
    words = command.split() if isinstance(command, str) else [str(it) for it in command]
    return (f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)).encode("latin-1")


class Client:
    def __init__(self, host, port=7401, namespace=None):
        self.socket = socket.create_connection((host, port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        if namespace:
            assert self(f"AUTH {namespace} any") == "+OK"

    def __call__(self, *words):
        return self.pipeline(words[0] if len(words) == 1 else words)[0]

    def pipeline(self, *commands):
        """Sends all in one write. A command is a line, or a list of words."""
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.reply() for _ in commands]

    def close(self):
        self.input.close()
        self.socket.close()

    def reply(self):
        if not (line := self.input.readline().decode("latin-1")[:-2]):
            raise ConnectionResetError
        kind, rest = line[0], line[1:]
        if kind == ":":
            return int(rest)
        if line in ("$-1", "_"):
            return None
        if kind == "$":
            return self.input.read(int(rest) + 2)[:-2].decode("latin-1")
        if kind not in "*~%" or rest == "-1":
            return Line(line)
        items = [self.reply() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return dict(zip(items[::2], items[1::2], strict=True)) if kind == "%" else set(items) if kind == "~" else items
