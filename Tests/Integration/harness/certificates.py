"""Issues TLS certificates with the `openssl` command."""

import secrets
from pathlib import Path
from typing import NamedTuple

from .process import run

_NEW_KEY = "req -x509 -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


class Identity(NamedTuple):
    certificate: Path
    key: Path


class Authority:
    """A self-signed certificate authority, with its files in the current directory."""

    def __init__(self, name):
        self.certificate, self._key = self._create(name, "-addext", "keyUsage=keyCertSign")

    def issue(self, name, address):
        """Creates or replaces NAME.pem and NAME.key, for a host with this IP address."""
        return self._create(
            name,
            *("-CA", self.certificate, "-CAkey", self._key, "-set_serial", secrets.randbits(63)),
            *("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{address}"),
        )

    @staticmethod
    def _create(name, *arguments):
        files = ["-out", "new.pem", "-keyout", "new.key"]
        run("openssl", *_NEW_KEY.split(), "-subj", f"/CN={name}", *files, *arguments)
        return Identity(
            *(Path(f"new.{x}").replace(f"{name}.{x}").absolute() for x in ("pem", "key"))
        )
