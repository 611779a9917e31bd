"""A cluster whose nodes run as if on separate hosts, with faults of the network and the disks.

    def test_example(network):
        network.create(volume_bytes=64 << 20)  # only needed to change hosts before `start`
        network.set_round_trip(0.4)
        network.start()
        network.isolate(network.leader())
        network[1].disk.delay(2)

The setup uses the capabilities that pytest keeps when root starts it. The nodes have none.
"""

import contextlib
import ctypes
import fcntl
import os
import resource
import shutil
import struct
from pathlib import Path

from .certificates import Authority
from .cluster import Cluster, Node
from .faults import SlowDisk
from .forwarder import Forwarder
from .log import Log
from .privileges import system_call
from .process import kill_children, run_as_root, unavailable

# These ranges are reserved for documentation (RFC 5737). No namespace has a route to the outside.
NODE_PREFIX, CLIENT_HOST = "192.0.2.", "198.51.100.1"

# From <sched.h>, <sys/mount.h> and <linux/if_tun.h>.
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
MS_REMOUNT, MS_BIND, MS_REC, MS_SLAVE, MNT_DETACH = 1 << 5, 1 << 12, 1 << 14, 1 << 19, 2
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def mount(source, target, type="", flags=0, options=""):
    source, target, type, options = map(os.fsencode, (source, target, type, options))
    system_call("mount", source, target, type, ctypes.c_ulong(flags), options)


def _mount_volume(path, free_bytes, inodes):
    """Mounts a tmpfs, or with RAFTLOG_EXT4=1 an ext4 image that has as much free space."""
    if not os.environ.get("RAFTLOG_EXT4"):
        options = f"size={free_bytes},nr_inodes={inodes},mode=755"
        return mount("volume", path, "tmpfs", options=options)
    image = path.with_suffix(".image")
    with image.open("wb") as file:
        file.truncate(free_bytes * 9 // 8 + (16 << 20))
    owner = f"root_owner={os.getuid()}:{os.getgid()}"
    run_as_root("mkfs.ext4", "-q", "-b4096", "-m0", f"-N{inodes}", "-E", owner, image)
    run_as_root("mount", "-o", "loop", image, path)
    with (path / "excess").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(path).free - free_bytes)


def _ip(*commands, **options):
    run_as_root("ip", "-batch", "-", input="\n".join(commands) + "\n", **options)


class NetworkNode(Node):
    """A node with its own network namespace. These attributes apply from its next start:

    - `memory_bytes` limits its heap and stacks (`RLIMIT_DATA`).
    - `etc` replaces files in /etc; see `write_etc`.

    `disk` is a `SlowDisk`, and `volume` is the directory that contains the data directory.
    """

    def __init__(self, cluster, id, namespace, fault_library):
        super().__init__(cluster, id)
        self.host, self.namespace = f"{NODE_PREFIX}{id}", namespace
        self.volume = Path(f"volume-{id}").absolute()
        self.volume.mkdir()
        self.log = Log(self.volume / "data")
        self.disk = SlowDisk(fault_library, self.volume)
        self.memory_bytes = None
        self.etc = {}
        self.tls_settings = {}

    def resize_volume(self, size):
        """Changes the size of a tmpfs volume, also while the node runs."""
        if os.environ.get("RAFTLOG_EXT4"):
            unavailable("cannot resize an ext4 volume")
        mount("volume", self.volume, flags=MS_REMOUNT, options=f"size={size}")

    def write_etc(self, name, text):
        """Gives the node a private /etc/NAME, such as `hosts`. Later calls apply immediately."""
        self.etc.setdefault(name, Path(f"etc-{self.id}-{name}").absolute()).write_text(text)

    def renew_certificate(self):
        """Replaces the node's key and certificate with new ones, and returns their `Identity`."""
        identity = self.cluster.authority.issue(f"node-{self.id}", self.host)
        self.tls_settings = {
            "RAFTLOG_TLS_CERT": identity.certificate,
            "RAFTLOG_TLS_KEY": identity.key,
            "RAFTLOG_TLS_CA": self.cluster.authority.certificate,
        }
        return identity

    def start(self, *arguments, env=None, **options):
        security = self.tls_settings or {"RAFTLOG_INSECURE": 1}
        env = {**self.disk.env, **security, **(env or {})}
        super().start(*arguments, env=env, preexec_fn=self.enter, **options)

    def enter(self):
        """Moves a child process to this host, as in `run(..., preexec_fn=node.enter)`."""
        system_call("setns", self.namespace, CLONE_NEWNET)
        system_call("unshare", CLONE_NEWNS)
        for name, file in self.etc.items():
            mount(file, f"/etc/{name}", flags=MS_BIND)
        if self.memory_bytes:
            resource.setrlimit(resource.RLIMIT_DATA, (self.memory_bytes, self.memory_bytes))


class NetworkCluster(Cluster, contextlib.AbstractContextManager):
    """Nodes whose packets to each other pass through a `Forwarder`.

    The test's thread, and the threads and programs that it starts, move to a namespace of their own
    with the address `CLIENT_HOST`. It has a veth pair to each node, which no fault affects.
    """

    def __init__(self, fault_library, session_directory):
        super().__init__()
        self._fault_library, self._session_directory = fault_library, session_directory
        self._cleanup = contextlib.ExitStack()

    def __exit__(self, *exception):
        kill_children()
        self._cleanup.close()

    def create(self, size=3, volume_bytes=None, memory_bytes=None, inodes=10_000):
        """Creates the hosts without starting the nodes. `volume_bytes` gives each one a volume."""
        assert not self.nodes, "the hosts already exist"
        original = self._open("/proc/thread-self/ns/net")
        try:
            # The thread keeps this mount namespace. As a slave, it propagates no mount to the host.
            system_call("unshare", CLONE_NEWNS)
            mount("", "/", flags=MS_REC | MS_SLAVE)
            self._open("/dev/net/tun", os.O_RDWR)
        except OSError as error:
            unavailable(f"cannot create namespaces and tun devices: {error}")
        self._cleanup.callback(system_call, "setns", original, CLONE_NEWNET)
        clients = self._new_namespace()
        _ip(f"address add {CLIENT_HOST}/32 dev lo")
        devices = {}
        for id in range(1, size + 1):
            node = NetworkNode(self, id, self._new_namespace(), self._fault_library)
            devices[id] = self._connect(node, clients)
            node.memory_bytes = memory_bytes
            if volume_bytes:
                _mount_volume(node.volume, volume_bytes, inodes)
                self._cleanup.callback(system_call, "umount2", bytes(node.volume), MNT_DETACH)
            self.nodes.append(node)
        namespaces = [clients, *(node.namespace for node in self)]
        self._forwarder = Forwarder(devices, namespaces, self._remove_files)
        self._cleanup.callback(self._forwarder.close)
        return self

    def create_nodes(self, size):
        return self.nodes or self.create(size).nodes

    def use_tls(self):
        """Gives each node a certificate. Call this between `create` and `start`."""
        self.authority = Authority("ca")
        self.client_options |= {"ssl": True, "ssl_ca_certs": str(self.authority.certificate)}
        for node in self:
            node.renew_certificate()
        return self

    def _remove_files(self):
        """Runs in the forwarder after pytest was killed."""
        for node in self:
            with contextlib.suppress(OSError):
                system_call("umount2", bytes(node.volume), MNT_DETACH)
        shutil.rmtree(self._session_directory, ignore_errors=True)

    def _open(self, path, flags=os.O_RDONLY):
        descriptor = os.open(path, flags)
        self._cleanup.callback(os.close, descriptor)
        return descriptor

    def _new_namespace(self):
        """Moves this thread to a new network namespace, and returns its file descriptor."""
        system_call("unshare", CLONE_NEWNET)
        _ip("link set lo up")
        return self._open("/proc/thread-self/ns/net")

    def _connect(self, node, clients):
        """Configures the current namespace for `node`, then returns to that of the clients."""
        device = self._open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"peers", IFF_TUN | IFF_NO_PI))
        _ip(
            # Jumbo frames reduce the work of the forwarder.
            "link set peers mtu 9000 txqueuelen 10000 up",
            f"address add {node.host}/24 dev peers",
            f"link add clients type veth peer name node{node.id} netns /proc/self/fd/{clients}",
            "link set clients up",
            f"route add {CLIENT_HOST} dev clients src {node.host}",
            pass_fds=[clients],
        )
        system_call("setns", clients, CLONE_NEWNET)
        _ip(f"link set node{node.id} up", f"route add {node.host} dev node{node.id}")
        return device

    def shape(self, sources=None, targets=None, **settings):
        """Changes the links from `sources` to `targets`, which default to all nodes.

        The settings are `delay` in seconds, `bytes_per_second` and `is_cut`. The opposite
        direction does not change.
        """
        assert settings.keys() <= {"delay", "bytes_per_second", "is_cut"}
        pairs = [(s.id, t.id) for s in sources or self.nodes for t in targets or self.nodes]
        self._forwarder.configure(pairs, **settings)

    def set_round_trip(self, seconds):
        self.shape(delay=seconds / 2)

    def isolate(self, node):
        """Silently drops all packets between `node` and its peers."""
        self.shape(sources=[node], is_cut=True)
        self.shape(targets=[node], is_cut=True)

    def heal(self):
        """Ends all partitions. Delays and bandwidth limits remain."""
        self.shape(is_cut=False)
