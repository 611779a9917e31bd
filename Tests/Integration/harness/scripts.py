"""A notation for very large requests, and a client that sends them.

A script is a list of commands, separated by semicolons, with these abbreviations:

    keys x SET a b     The command, repeated. The count is a number, the name of a size, or `max`.
    DEL keys[a b]      The words, repeated. `max` fills one request, or one transaction.
    #                  The number of the repetition, from 1, in 12 digits.
    %                  Like `#`, but the numbers are scattered between 1 and the size `keys`.
    <name>             A value, such as one of 4 MiB.

An expected reply gives the start of the first reply, or of the first error if there is any. Spaces
stand for line ends, `N` for a positive number and `{name}` for a size. Alternatives are separated
by ` | `. The replies to `MULTI` and to queued commands are left out. A closed connection reads as
`-CLOSED`.
"""

import contextlib
import re
from concurrent.futures import ThreadPoolExecutor

from .resp import Connection, encode

REQUEST_BYTES_MAX, ARGUMENTS_MAX = 4 << 20, 1 << 16
# The bytes that a log entry and a transaction count for each argument, besides its contents.
ENTRY_OVERHEAD, TRANSACTION_OVERHEAD = 4, 16
# `max` leaves this much room for the words that are not repeated.
SPARE_BYTES = 2048

SEQUENTIAL, SCATTERED = b"#" * 12, b"%" * 12
END = b"end of the script"


class UnexpectedReply(Exception):
    pass


class Scripts:
    """Expands and runs scripts. `scale` multiplies `max`, and the number before an `x`."""

    def __init__(self, sizes, values, scale):
        self.sizes, self.values, self.scale = sizes, values, scale

    def scaled(self, count):
        return max(int(count * self.scale), 1)

    def commands(self, script):
        """Yields each encoded command."""
        for text in script.split("; "):
            count, text = re.fullmatch(r"(?:(\w+) x )?(.*)", text).groups("1")
            command, size = self._encode(text)
            times = self.scaled(int(count)) if count.isdecimal() else self._count(count, size)
            yield from self._repeat(command, times)

    def _encode(self, text):
        """Returns a command and its size in a transaction."""
        parts = re.findall(r"(\w+)\[(.*?)\]|(\S+)", text)
        repeated = self._words(" ".join(words for count, words, _ in parts if count == "max"))
        unit = sum(
            max(len(w) + ENTRY_OVERHEAD, REQUEST_BYTES_MAX // ARGUMENTS_MAX) for w in repeated
        )
        arguments = []
        for count, words, word in parts:
            if word:
                arguments += self._words(word)
                continue
            columns = [self._repeat(w, self._count(count, unit)) for w in self._words(words)]
            arguments += (argument for row in zip(*columns) for argument in row)
        return encode(*arguments), sum(map(len, arguments)) + TRANSACTION_OVERHEAD * len(arguments)

    def _words(self, text):
        return [
            self.values[word[1:-1]]
            if word.startswith("<")
            else word.encode().replace(b"#", SEQUENTIAL).replace(b"%", SCATTERED)
            for word in text.split()
        ]

    def _count(self, name, unit_bytes):
        if name == "max":
            return self.scaled((REQUEST_BYTES_MAX - SPARE_BYTES) // unit_bytes)
        return int(name) if name.isdecimal() else self.sizes[name]

    def _repeat(self, data, count):
        prime, keys = 611_953, self.sizes["keys"]
        for number in range(1, count + 1):
            numbered = data.replace(SEQUENTIAL, b"%012d" % number)
            yield numbered.replace(SCATTERED, b"%012d" % (number * prime % keys + 1))

    def run(self, port, script, expected):
        self.check(self.replies(port, script), expected)

    def replies(self, port, script):
        # The server stops reading if nobody reads its replies, so another thread sends.
        with Pipeline(port) as pipeline, ThreadPoolExecutor(1) as pool:
            sending = pool.submit(pipeline.send_all, self.commands(script))
            replies = pipeline.replies()
            sending.result()
            return replies

    def check(self, replies, expected):
        if replies.startswith(b"-"):
            start = 0
        elif (error := replies.find(b"\r\n-")) >= 0:
            start = error + 2
        else:
            start = re.match(rb"(?:\+OK\r\n(?:\+QUEUED\r\n)+)?", replies).end()
        text = replies[start : start + 200].replace(b"\r\n", b" ").decode("ascii", "replace")
        choices = map(re.escape, expected.format(**self.sizes).split(" | "))
        pattern = re.sub(r"\bN\b", "[1-9][0-9]*", "|".join(choices))
        if not re.match(rf"(?:{pattern})(?!\w)", text):
            raise UnexpectedReply(f"expected {expected!r}, but got {text[:120]!r}")


class Pipeline(Connection):
    """A connection that sends commands without waiting, and then an `ECHO` to mark the end.

    The replies are not parsed, which would take Python much longer than the server needs for them.
    """

    def send_all(self, commands):
        # `replies` reports the failure.
        with contextlib.suppress(OSError), self.socket.makefile("wb", 1 << 16) as output:
            output.writelines(commands)
            output.write(encode(b"ECHO", END))

    def replies(self):
        data = bytearray()
        with contextlib.suppress(ConnectionError):
            while chunk := self.socket.recv(1 << 20):
                data += chunk
                if data.endswith(END + b"\r\n"):
                    return data
        return data + b"\r\n-CLOSED"
