"""A MinIO server, and a minimal S3 client that is independent of raftlog's."""

import contextlib
import hashlib
import hmac
import http.client
import os
import ssl
import time
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from .cluster import HOST, free_port
from .process import REPOSITORY, TIMEOUT, spawn, wait_until

BUILT = Path(os.environ.get("RAFTLOG_S3_BIN") or REPOSITORY / ".build-s3/debug").absolute()
SERVER = REPOSITORY / ".build/minio/bin/minio"

ACCESS_KEY, SECRET_KEY = "AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
BUCKET, REGION = "bucket", "eu-west-1"


def signature(method, target, headers, region=REGION):
    """Computes Signature Version 4 over all `headers`, whose names must be in lowercase."""
    path, _, query = target.partition("?")
    names = sorted(headers)
    fields = "".join(f"{name}:{headers[name]}\n" for name in names)
    request = [method, path, query, fields, ";".join(names), headers["x-amz-content-sha256"]]
    digest = hashlib.sha256("\n".join(request).encode()).hexdigest()
    scope = [headers["x-amz-date"][:8], region, "s3", "aws4_request"]
    key = f"AWS4{SECRET_KEY}".encode()
    for text in *scope, f"AWS4-HMAC-SHA256\n{headers['x-amz-date']}\n{'/'.join(scope)}\n{digest}":
        key = hmac.digest(key, text.encode(), "sha256")
    return (
        f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{'/'.join(scope)}, "
        f"SignedHeaders={';'.join(names)}, Signature={key.hex()}"
    )


class MinIO:
    """A server with one bucket. It uses TLS if the directory `certs` has its certificate."""

    def __init__(self):
        self.port, self._console_port = free_port(), free_port()
        self.process = None

    def start(self):
        output = Path("minio.stderr").absolute()
        self.process = spawn(
            *("minio", "server", "minio", "--quiet", "--certs-dir", "certs"),
            *("--address", f"{HOST}:{self.port}"),
            *("--console-address", f"{HOST}:{self._console_port}"),
            env={
                "MINIO_ROOT_USER": ACCESS_KEY,
                "MINIO_ROOT_PASSWORD": SECRET_KEY,
                "MINIO_SITE_REGION": REGION,
                "MINIO_BROWSER": "off",
                "MINIO_UPDATE": "off",
            },
            stdout=output,
            stderr=output,
        )

        def has_bucket():
            assert self.process.poll() is None, "MinIO has exited"
            with contextlib.suppress(OSError):
                return self._send("PUT", "", {}, b"")[0] in (200, 409)

        wait_until(has_bucket, "MinIO has the bucket")

    def kill(self):
        self.process.kill()
        self.process.wait(TIMEOUT)

    def url(self, name):
        return f"s3://{BUCKET}/backups/{name}"

    @contextlib.contextmanager
    def outage(self):
        self.kill()
        yield
        self.start()

    def request(self, method, key="", query=None, body=b""):
        status, content = self._send(method, key, query or {}, body)
        assert status < 300, content
        return content

    def find(self, tag, query):
        """The text of the elements with this tag in the response to a query of the bucket."""
        document = ElementTree.fromstring(self.request("GET", query=query))
        return [element.text for element in document.iterfind(f".//{{*}}{tag}")]

    def objects(self):
        """Maps the first 1,000 keys to their entity tags."""
        query = {"list-type": "2"}
        return dict(zip(self.find("Key", query), self.find("ETag", query)))

    def _send(self, method, key, query, body):
        parameters = "&".join(f"{k}={quote(v, safe='')}" for k, v in sorted(query.items()))
        target = f"/{BUCKET}/{key}?{parameters}"
        headers = {
            "host": f"{HOST}:{self.port}",
            "x-amz-date": time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()),
            "x-amz-content-sha256": hashlib.sha256(body).hexdigest(),
        }
        headers["authorization"] = signature(method, target, headers)
        if Path("certs/public.crt").exists():
            context = ssl.create_default_context(cafile="ca.pem")
            connection = http.client.HTTPSConnection(
                HOST, self.port, timeout=TIMEOUT, context=context
            )
        else:
            connection = http.client.HTTPConnection(HOST, self.port, timeout=TIMEOUT)
        with contextlib.closing(connection):
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
