"""Runs the cases of `simulator_cases` and `program_cases`, after verifying that nothing can leave the network namespace."""

import fcntl
import importlib
import os
import socket
import struct
import sys
import traceback
from pathlib import Path

SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def routed_interfaces() -> set[str]:
    ipv4 = Path("/proc/net/route").read_text(encoding="ascii").splitlines()[1:]
    table = Path("/proc/net/ipv6_route")
    ipv6 = table.read_text(encoding="ascii").splitlines() if table.exists() else []
    return {line.split()[0] for line in ipv4} | {line.split()[-1] for line in ipv6}


def main(words: list[str]) -> int:
    if os.getpid() != 1 or routed_interfaces() - {"lo"}:
        print("the SDK must run in its own namespaces, without outside routes: use tests/alibaba/run")
        return 2
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    # Imported only now, because they import the SDK.
    modules = [importlib.import_module(name) for name in ("simulator_cases", "program_cases")]
    cases = {
        name[5:].replace("_", " "): case
        for module in modules
        for name, case in vars(module).items()
        if name.startswith("case_")
    }
    cases = {name: case for name, case in cases.items() if not words or any(word in name for word in words)}
    if unmatched := [word for word in words if not any(word in name for name in cases)]:
        print(f"no case has one of these words in its name: {', '.join(unmatched)}")
        return 2
    failed = 0
    for name, case in cases.items():
        try:
            case()
            print(f"ok     {name}", flush=True)
        except Exception:
            failed += 1
            print(f"FAILED {name}\n{traceback.format_exc()}", flush=True)
    print(f"{len(cases) - failed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
