"""Archives in S3, with a real MinIO server and with a server that misbehaves."""

import contextlib
import hashlib
import http.server
import random
import socket
import threading
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.archive import with_time
from harness.certificates import Authority
from harness.cluster import HOST, client_addresses, free_port
from harness.faults import wrong_clock
from harness.log import Log
from harness.process import Exit, raftlog, walinspect
from harness.s3 import ACCESS_KEY, REGION, SECRET_KEY, signature

pytestmark = [pytest.mark.extended, pytest.mark.s3]

URL = "s3://bucket/backups/archive"
TOKEN = "a-session/token+="
LINES = [f"line {n}" for n in range(1, 10)]


def backup(log, *arguments, to=URL, **options):
    return raftlog("backup", "--data", log, "--to", to, *arguments, **options)


def restore(*arguments, source=URL, **options):
    return raftlog("restore", "--from", source, "--data", "restored", *arguments, **options)


def assert_no_credentials(text):
    assert [part for part in (ACCESS_KEY, *SECRET_KEY.split("/"), TOKEN) if part in text] == []


@pytest.fixture
def source():
    log = Log("source")
    log.append(LINES)
    return log


class Request(NamedTuple):
    method: str
    target: str
    headers: dict
    body: bytes


def reply(status, body="", **headers):
    body = body.encode() if isinstance(body, str) else body
    fields = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    head = (
        f"HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {len(body)}\r\n{fields}\r\n"
    )
    return head.encode() + body


def error(status, code, message="", **headers):
    return reply(
        status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>", **headers
    )


def listing(contents):
    return reply(200, f"<ListBucketResult>{contents}</ListBucketResult>")


@pytest.fixture
def proxy(minio, monkeypatch):
    """Stands in front of MinIO and records `requests`.

    `intercept` can return the bytes of another reply, after which the connection is closed.
    """

    class Handler(http.server.BaseHTTPRequestHandler):
        def handle_request(self):
            body = self.rfile.read(int(self.headers["content-length"] or 0))
            headers = {name.lower(): value for name, value in self.headers.items()}
            request = Request(self.command, self.path, headers, body)
            server.requests.append(request)
            response = server.intercept(request)
            if response is None:
                fields = {**headers, "connection": "close"}
                head = [self.requestline, *(f"{name}: {value}" for name, value in fields.items())]
                with socket.create_connection((HOST, minio.port)) as upstream:
                    upstream.sendall("\r\n".join([*head, "", ""]).encode() + body)
                    response = b"".join(iter(lambda: upstream.recv(1 << 20), b""))
            with contextlib.suppress(ConnectionError):
                self.wfile.write(response)

        do_GET = do_PUT = do_POST = do_DELETE = handle_request

    with http.server.ThreadingHTTPServer((HOST, free_port()), Handler) as server:
        server.requests, server.intercept = [], lambda request: None
        # This variable takes precedence over AWS_ENDPOINT_URL.
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://{HOST}:{server.server_port}")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_backup_restore_and_pruning(minio, source):
    assert "contains no archive" in restore(status=Exit.NOT_FOUND).stderr
    backup(source)
    # A prefix that starts with the same characters is another archive.
    other = Log("other")
    other.append(["x"])
    backup(other, to=f"{URL}2/")
    assert "another cluster or log" in backup(other, status=Exit.INCOMPATIBLE).stderr
    before = [key for key in minio.objects() if "/epoch-" not in key]
    source.append(["more"])
    backup(source)
    raftlog("trim", "--data", source, "--through", 9)
    backup(source)
    source.append(["after the trim"])
    source.append(["last"])
    assert "restore points: 10-12" in backup(source, "--retention", "1ms").stdout
    assert [key.split("/")[1] for key in minio.objects() if key in before] == ["archive2"] * 2
    assert "verdict: clean" in walinspect("verify", URL).stdout
    assert "entry 10:" in walinspect("dump", URL).stdout
    restore()
    assert Log("restored").read().stdout == source.read().stdout


def test_prefix_may_contain_the_name_of_a_hosted_group(minio, source):
    url = "s3://bucket/backups/shop@1f"
    backup(source, to=url)
    assert "verdict: clean" in walinspect("verify", url).stdout
    restore(source=url)
    assert Log("restored").read().stdout == source.read().stdout


def test_node_prunes_its_archive(minio, cluster):
    arguments = ["--archive-every=100ms", "--archive-retention=1s", "--snapshot-entries=10"]
    node = cluster.start("--archive", URL, *arguments, "--keep-entries=1", size=1)[1]
    cluster.wait_until(lambda: any("/entries-" in key for key in minio.objects()), "an upload")
    oldest = {key for key in minio.objects() if "/epoch-" not in key}
    cluster.wait_until(
        lambda: node.call("INCR", "key") and oldest.isdisjoint(minio.objects()), "they are pruned"
    )
    cluster.stop()
    assert "verdict: clean" in walinspect("verify", URL).stdout


def test_listing_of_more_than_one_page(proxy, minio, source):
    backup(source)
    (start,) = (key for key in minio.objects() if "/start-" in key)
    prefix, name = start.split("/log-")
    for time in range(1, 1101):
        minio.request("PUT", f"{prefix}/{with_time(f'log-{name}', time)}")
    records = walinspect("ls", "--json", URL).records
    assert len({record["file"] for record in records if record["type"] == "object"}) == 1102
    assert any("continuation-token=" in request.target for request in proxy.requests)


@pytest.mark.parametrize("status", [Exit.CORRUPT, Exit.FILE_MISSING])
def test_damaged_object_names_the_nearest_point(proxy, minio, source, status):
    backup(source)
    source.append(["more"])
    backup(source)
    key = max(key for key in minio.objects() if "/entries-" in key)

    def damage_after_the_listing(request):
        if request.target.endswith(key):
            minio.request("PUT" if status == Exit.CORRUPT else "DELETE", key)

    proxy.intercept = damage_after_the_listing
    assert "nearest restore point is index 9" in restore(status=status).stderr


def test_large_snapshot_is_uploaded_in_parts_and_read_with_few_requests(proxy, minio, cluster):
    node = cluster.start(size=1)[1]
    values = {f"key{n}": random.Random(n).randbytes(256 << 10).hex() for n in range(40)}
    for key, value in values.items():
        node.call("SET", key, value)
    node.call("RAFT", "SNAPSHOT")
    node.call("SET", "later", 1)
    cluster.stop()

    # S3 can report the failure of the last step in a response with the status 200.
    for method, target in ("PUT", "partNumber=2"), ("POST", "?uploadId="):
        proxy.intercept = lambda request, method=method, target=target: (
            error(500 if method == "PUT" else 200, "InternalError")
            if request.method == method and target in request.target
            else None
        )
        assert "InternalError" in backup(node.log, status=Exit.IO_ERROR).stderr
        snapshot = proxy.requests[-1].target.partition("?")[0].removeprefix("/bucket/")
        assert "/snapshot-" in snapshot and snapshot not in minio.objects()
        assert minio.find("UploadId", {"uploads": "", "prefix": snapshot}) == []

    proxy.intercept = lambda request: None
    backup(node.log)
    (tag,) = (tag for key, tag in minio.objects().items() if "/snapshot-" in key)
    assert tag.endswith('-3"') and max(len(request.body) for request in proxy.requests) == 8 << 20

    node.log = Log(Path("restored").absolute())
    proxy.requests.clear()
    restore("--address", node.peer_address)
    reads = [
        request.headers["range"] for request in proxy.requests if "/snapshot-" in request.target
    ]
    # One read each for the header, the footer and the last block, and one for every 8 MiB.
    assert 0 < len(reads) <= 6
    node.start()
    cluster.wait_until_ready()
    assert {key: node.call("GET", key) for key in values} == values


def test_transient_failures_are_retried(proxy, source):
    failures = [error(503, "SlowDown"), b"", reply(429), error(400, "RequestTimeout")]
    proxy.intercept = lambda request: (
        failures.pop() if len(proxy.requests) % 2 and failures else None
    )
    backup(source)
    restore()
    assert failures == [] and Log("restored").read().stdout == source.read().stdout

    for response, attempts, status in (reply(500), 2, 5), (error(403, "AccessDenied"), 1, 4):
        proxy.requests.clear()
        proxy.intercept = lambda request, response=response: response
        walinspect("ls", URL, env={"AWS_MAX_ATTEMPTS": 2}, status=status)
        assert len(proxy.requests) == attempts


def test_signatures_match_a_signer_that_reproduces_the_example_from_aws(proxy, source):
    # "Signature Calculations for the Authorization Header", in the Amazon S3 API Reference.
    example = {
        "host": "examplebucket.s3.amazonaws.com",
        "range": "bytes=0-9",
        "x-amz-content-sha256": hashlib.sha256().hexdigest(),
        "x-amz-date": "20130524T000000Z",
    }
    assert signature("GET", "/test.txt", example, "us-east-1").endswith(
        "=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    )
    backup(source, env={"AWS_REGION": None, "AWS_DEFAULT_REGION": REGION})
    restore()
    walinspect("ls", URL, env={"AWS_SESSION_TOKEN": TOKEN}, status=Exit.INCOMPATIBLE)
    assert proxy.requests[-1].headers["x-amz-security-token"] == TOKEN
    for method, target, headers, body in proxy.requests:
        signed = {k: v for k, v in headers.items() if k.startswith(("host", "range", "x-amz-"))}
        assert headers["x-amz-content-sha256"] == hashlib.sha256(body).hexdigest()
        assert headers["authorization"] == signature(method, target, signed)


@pytest.mark.linux
def test_each_mistake_is_reported_with_its_remedy(minio, source):
    denied, usage = Exit.INCOMPATIBLE, Exit.USAGE
    credentials = f"{ACCESS_KEY}:{SECRET_KEY}"
    for url, env, status, remedy in [
        (URL, {"AWS_SECRET_ACCESS_KEY": "wrong"}, denied, "check AWS_ACCESS_KEY_ID and"),
        (URL, {"AWS_ACCESS_KEY_ID": "wrong"}, denied, "check AWS_ACCESS_KEY_ID and"),
        (URL, {"AWS_SESSION_TOKEN": TOKEN}, denied, "renew AWS_SESSION_TOKEN"),
        (URL, wrong_clock(3600), denied, "synchronize the clocks"),
        (URL, {"AWS_SECRET_ACCESS_KEY": None}, usage, "set AWS_ACCESS_KEY_ID and"),
        (URL, {"AWS_SESSION_TOKEN": f"{TOKEN}\n"}, usage, "trailing newline"),
        (URL, {"AWS_REGION": "us-west-2"}, usage, f"set AWS_REGION to {REGION}"),
        (URL, {"AWS_MAX_ATTEMPTS": "0"}, usage, "from 1 to 100"),
        (URL, {"AWS_CA_BUNDLE": "absent"}, usage, "PEM certificates"),
        (URL, {"AWS_ENDPOINT_URL": f"http://{credentials}@{HOST}"}, usage, "without credentials"),
        (URL, {"AWS_ENDPOINT_URL": f"{HOST}:{minio.port}"}, usage, "http:// or https://"),
        (URL, {"AWS_ENDPOINT_URL": f"http://{HOST}:{free_port()}"}, Exit.IO_ERROR, "the network"),
        ("s3://absent/archive", {}, usage, "create it"),
        ("s3://", {}, usage, "s3://BUCKET/PREFIX"),
        (f"s3://{credentials}@bucket/archive", {}, usage, "AWS_SECRET_ACCESS_KEY"),
        (f"{URL}?secret={SECRET_KEY}", {}, usage, "AWS_SECRET_ACCESS_KEY"),
    ]:
        options = {"env": {"AWS_MAX_ATTEMPTS": 1, **env}, "status": status}
        for result in (
            backup(source, to=url, **options),
            restore(source=url, **options),
            walinspect("verify", "--json", url, **options),
        ):
            assert remedy in result.stderr
            assert_no_credentials(result.stdout + result.stderr)
    assert_no_credentials(walinspect("stat", f"s3://{credentials}@bucket", status=usage).stderr)
    assert minio.objects() == {}


def test_node_reports_denied_access_without_the_credentials(proxy, cluster, monkeypatch):
    monkeypatch.setenv("AWS_SESSION_TOKEN", TOKEN)
    proxy.intercept = lambda _: error(403, "AccessDenied", f"{ACCESS_KEY}\n{SECRET_KEY} {TOKEN}")
    node = cluster.start("--archive", URL, "--log-level=trace", size=1)[1]
    assert "was denied" in cluster.wait_until(
        lambda: node.status().get("archive_error"), "an error"
    )
    assert node.call("SET", "key", 1) == "OK"
    table = raftlog("status", "--at", client_addresses(cluster), status=None).stdout
    reports = [table, str(node.status()), node.get("/status")[1], node.get("/metrics")[1]]
    node.stop()
    assert "was denied" in table and "was denied" in node.stderr
    assert_no_credentials("".join([*reports, node.stderr]))


@pytest.mark.needs("openssl")
def test_tls_with_a_private_authority(minio, source, monkeypatch):
    identity = Authority("ca").issue("server")
    with minio.outage():
        Path("certs").mkdir(exist_ok=True)
        identity.certificate.rename("certs/public.crt")
        identity.key.rename("certs/private.key")
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"https://{HOST}:{minio.port}")
    assert "set AWS_CA_BUNDLE" in backup(source, status=Exit.IO_ERROR).stderr
    monkeypatch.setenv("AWS_CA_BUNDLE", "ca.pem")
    backup(source)
    restore()
    assert Log("restored").read().stdout == source.read().stdout


def test_hung_endpoint_fails_a_command_and_does_not_block_a_shutdown(proxy, cluster):
    released = threading.Event()
    proxy.intercept = lambda _: released.wait() and b""
    try:
        result = walinspect("ls", URL, env={"AWS_MAX_ATTEMPTS": 1}, status=Exit.IO_ERROR)
        assert "timeout" in result.stderr.lower()
        cluster.nodes = cluster.create_nodes(1)
        # These attempts would take far longer than the test waits for the node.
        cluster[1].start("--archive", URL, env={"AWS_MAX_ATTEMPTS": 100})
        cluster.wait_until(lambda: len(proxy.requests) > 1, "the node waits for the store")
        cluster.wait_until_ready()
        assert cluster[1].call("SET", "key", 1) == "OK"
        cluster.stop()
    finally:
        released.set()


def test_invalid_responses_are_errors(proxy, minio, source, monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    backup(source)
    source.append(["more"])
    before = minio.objects()
    key, end = min(before), "<IsTruncated>false</IsTruncated>"
    chunked = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"
    anywhere = [
        b"",
        random.Random(1).randbytes(1000),
        b"HTTP/1.1 100 Continue\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\nconnection: upgrade\r\n\r\nx",
        b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nshort",
        b"HTTP/1.1 200 OK\r\ncontent-length: 9223372036854775807\r\n\r\n",
        chunked + b"zz\r\n",
        chunked + (b"100000\r\n" + bytes(1 << 20) + b"\r\n") * 5 + b"0\r\n\r\n",
        reply(204),
        reply(206, "x", content_range="bytes 0-0/1000"),
        reply(307, location=f"http://{HOST}:{minio.port}/"),
        reply(404, "<html>Not Found</html>"),
        reply(999, b"<<>><Error><Code>\xff\x1b&#34;&</Code><"),
    ]
    listings = [
        reply(200, "<html>Welcome</html>"),
        reply(200, f"<ListBucketResult>{end}"),
        listing(""),
        listing("<NextContinuationToken>same</NextContinuationToken>"),
        *(
            listing(f"<Key>{key}</Key><Size>{size}</Size>{end}")
            for size in ("", "x", -1, (1 << 63) - 1, 1 << 64)
        ),
    ]
    for is_affected, responses in [
        (lambda request: "list-type" in request.target, anywhere + listings),
        (lambda request: request.method == "PUT", [*anywhere, reply(200, "<html>Welcome</html>")]),
        # A backup reads the old objects after it has stored the new ones.
        (lambda request: "range" in request.headers, anywhere),
    ]:
        assert minio.objects() == before
        for response in responses:
            print(response[:100])
            proxy.intercept = lambda request, a=is_affected, r=response: r if a(request) else None
            message = backup(source, status=Exit.IO_ERROR).stderr
            assert "is unavailable" in message and message.strip().isprintable()
    assert minio.objects().items() >= before.items()
