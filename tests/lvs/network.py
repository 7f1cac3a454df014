"""The guest's machines and cables: network namespaces at one bridge, which stands for the cloud's network, 10.0.0.0/16.

    10.0.9.0/24: clients        10.0.1.0/24: the API, directors, witness, real servers

Who gets the packets for an address that moves is told by permanent neighbour entries, which nothing but `lead` changes. The bridge carries no
multicast, as a cloud's network does not. A new process costs tens of milliseconds in the guest, so most of this is done without one.
"""
import contextlib
import ctypes
import fcntl
import os
import socket
import struct
import subprocess
import threading
from pathlib import Path

ADDRESSES = {
    "client": "10.0.9.100", "api": "10.0.1.2", "lb-a": "10.0.1.11", "lb-b": "10.0.1.12", "witness": "10.0.1.13",
    "rs1": "10.0.1.21", "rs2": "10.0.1.22", "rs3": "10.0.1.23", "lvs-a": "10.0.1.31", "lvs-b": "10.0.1.32", "web-a": "10.0.1.41", "web-b": "10.0.1.42",
    "router": "10.0.1.254", "nat1": "10.0.2.11", "nat2": "10.0.2.12", "nat3": "10.0.4.11", "outside": "172.16.9.100",
}  # fmt: skip
CLIENTS = "10.0.9.0/24"
GATEWAY = "10.0.1.1"  # Where real servers send what is for clients: to the director, as the route table says.
UBUNTU_SYSCTLS = {"all/rp_filter": 2, "default/rp_filter": 2, "default/promote_secondaries": 1, "default/accept_source_route": 0}
SPACES = Path("/run/netns")
CLONE_NEWNET, MS_BIND = 0x40000000, 4096
SIOCSIFFLAGS, SIOCSIFADDR, SIOCSIFNETMASK, SIOCSARP = 0x8914, 0x8916, 0x891C, 0x8955
UP = 1
COMPLETE_AND_PERMANENT = 2 | 4
libc = ctypes.CDLL(None, use_errno=True)


def run(*command, text=None):
    """Its output; what it complained of is the error."""
    done = subprocess.run(command, input=text, text=True, capture_output=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: exit code {done.returncode}: {done.stderr.strip() or done.stdout.strip()}\n{text or ''}")
    return done.stdout


def call(function, *arguments):
    """One of libc's functions."""
    if getattr(libc, function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}{arguments}")


@contextlib.contextmanager
def inside(name):
    """This thread's new sockets and processes, and the kernel's settings that it sees, are those of that machine."""
    with open("/proc/thread-self/ns/net", "rb") as before, open(SPACES / name, "rb") as there:
        call("setns", there.fileno(), 0)
        try:
            yield
        finally:
            call("setns", before.fileno(), 0)


def number(address):
    """An address as the eight digits that its machine's MAC and ids end with."""
    return socket.inet_aton(address).hex()


def interface_id(name):
    return f"eni-{number(ADDRESSES[name])}"


def mac(digits):
    return bytes.fromhex("0676" + digits)  # As the simulated cloud reports it.


def set_sysctls(name, **values):
    with inside(name):
        for key, value in values.items():
            Path("/proc/sys/net", key.replace("__", "/")).write_text(str(value), encoding="ascii")


def control(request, argument):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, request, argument)


def set_flags(interface, flags):
    control(SIOCSIFFLAGS, struct.pack("16sh22x", interface.encode(), flags))


def build(names):
    """The bridge, and these machines at it."""
    SPACES.mkdir(exist_ok=True)
    run("ip", "link", "add", "vpc", "type", "bridge", "forward_delay", "0", "stp_state", "0", "mcast_snooping", "0")
    set_flags("vpc", UP)
    boot(*names)


def boot(*names):
    """Machines that have just started: kernels without any state."""
    for name in names:
        thread = threading.Thread(target=add_space, args=(name,))
        thread.start()
        thread.join()
    run("ip", "-batch", "-", text="".join(
        f"link add {name}.0 type veth peer name eth0 netns {name} address {mac(number(ADDRESSES[name])).hex(':')}\n"
        f"link set {name}.0 master vpc up\nlink set {name}.0 type bridge_slave mcast_flood off\n"
        for name in names
    ))  # fmt: skip
    for name in names:
        with inside(name):
            set_flags("lo", UP)
            for request, value in ((SIOCSIFADDR, ADDRESSES[name]), (SIOCSIFNETMASK, "255.255.0.0")):
                control(request, struct.pack("16sH2x4s16x", b"eth0", socket.AF_INET, socket.inet_aton(value)))
            set_flags("eth0", UP)


def add_space(name):
    """A namespace as `ip netns add` makes it. This thread is in it from then on."""
    (SPACES / name).touch()
    call("unshare", CLONE_NEWNET)
    call("mount", b"/proc/thread-self/ns/net", bytes(SPACES / name), None, MS_BIND, None)
    for key in ("ipv6/conf/all/disable_ipv6", "ipv6/conf/default/disable_ipv6"):
        Path("/proc/sys/net", key).write_text("1", encoding="ascii")
    for key in ("ipv4/conf/all/send_redirects", "ipv4/conf/default/send_redirects"):
        Path("/proc/sys/net", key).write_text("0", encoding="ascii")
    for key, value in UBUNTU_SYSCTLS.items():
        Path("/proc/sys/net/ipv4/conf", key).write_text(str(value), encoding="ascii")


def halt(*names):
    """Their kernels are gone, with all that they knew. No process may be left there."""
    run("ip", "-batch", "-", text="".join(f"link del {name}.0\n" for name in names))
    for name in names:
        call("umount2", bytes(SPACES / name), 0)
        os.unlink(SPACES / name)


def clear(names):
    """Nothing is left of what `build` made."""
    halt(*names)
    run("ip", "link", "del", "vpc")


def cut(name):
    """No packet comes or goes any more, at once."""
    set_flags(f"{name}.0", 0)


def lead(name, address, interface):
    """From now on packets of that machine for `address` go to the machine with that network interface."""
    hardware = mac(interface.removeprefix("eni-"))
    entry = struct.pack("HH4s8xH6s8xi16x16s", socket.AF_INET, 0, socket.inet_aton(address), 1, hardware, COMPLETE_AND_PERMANENT, b"eth0")
    with inside(name):
        control(SIOCSARP, entry)
