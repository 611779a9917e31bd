"""A minimal RESP client, for tests that compare exact bytes or violate the protocol."""

import contextlib
import socket

from .cluster import HOST
from .process import TIMEOUT


def encode(*arguments):
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%s\r\n" % (len(a), a) for a in arguments)


class Connection(contextlib.AbstractContextManager):
    """A TCP connection. Only `call` and `read_reply` assume that the server uses RESP."""

    def __init__(self, port):
        self.socket = socket.create_connection((HOST, port), TIMEOUT)
        self.reader = self.socket.makefile("rb")

    def __exit__(self, *exception):
        self.reader.close()
        self.socket.close()

    def send(self, data):
        self.socket.sendall(data)

    def try_send(self, data):
        """Sends the data, and ignores the error if the server disconnects first."""
        with contextlib.suppress(ConnectionError):
            self.send(data)

    def read_until_closed(self):
        data = b""
        with contextlib.suppress(ConnectionError):
            while chunk := self.reader.read1():
                data += chunk
        return data

    def read_reply(self):
        """The undecoded bytes of the next reply."""
        line = self.reader.readline()
        assert line, "the server closed the connection"
        if line[:1] in b"+-:_" or (count := int(line[1:])) < 0:
            return line
        if line[:1] in b"$=":
            return line + self.reader.read(count + 2)
        count *= 2 if line[:1] == b"%" else 1
        return line + b"".join(self.read_reply() for _ in range(count))

    def call(self, *arguments):
        self.send(encode(*arguments))
        return self.read_reply()
