"""Certificate authorities for tests. All files are created in the working directory."""

import time
from pathlib import Path
from typing import NamedTuple

from .cluster import HOST
from .process import run

DAY = 86400
P256 = "ec -pkeyopt ec_paramgen_curve:P-256"

CONFIGURATION = """
[ca]
default_ca = test
[test]
database = {name}.index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = policy
[policy]
commonName = supplied
"""


class Identity(NamedTuple):
    certificate: Path
    key: Path
    expiry: int


def _sign(name, issuer, extensions, start, end, key=P256):
    """Creates or replaces NAME.pem and NAME.key. The times are in seconds from now."""
    now = int(time.time())
    first, last = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(now + t)) for t in (start, end))
    # Python 3.13 and later require the key identifiers.
    Path("extensions").write_text(
        f"subjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n{extensions}\n"
    )
    Path("ca.cnf").write_text(CONFIGURATION.format(name=issuer))
    Path(f"{issuer}.index").touch()
    signer = (
        "-selfsign -keyfile new.key"
        if issuer == name
        else f"-cert {issuer}.pem -keyfile {issuer}.key"
    )
    for command in (
        f"req -newkey {key} -nodes -subj /CN={name} -keyout new.key -out request.csr",
        "ca -batch -notext -config ca.cnf -in request.csr -out new.pem -extfile extensions"
        f" {signer} -startdate {first} -enddate {last}",
    ):
        run("openssl", *command.split())
    files = (Path(f"new.{x}").replace(f"{name}.{x}").absolute() for x in ("pem", "key"))
    return Identity(*files, now + end)


class Authority:
    """A CA in NAME.pem and NAME.key. With a `parent`, it is an intermediate CA."""

    def __init__(self, name, parent=None, start=-DAY, end=365 * DAY):
        self.name = name
        extensions = "basicConstraints=critical,CA:true\nkeyUsage=critical,keyCertSign"
        self.certificate, _, self.expiry = _sign(
            name, (parent or self).name, extensions, start, end
        )

    def issue(self, name, address=HOST, start=-DAY, end=90 * DAY, key=P256):
        """Creates or replaces NAME.pem and NAME.key, for a host with this IP address."""
        return _sign(name, self.name, f"subjectAltName=IP:{address}", start, end, key)


def concatenate(target, *sources):
    """Overwrites `target` in place."""
    Path(target).write_text("".join(Path(source).read_text() for source in sources))
