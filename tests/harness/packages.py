"""The deb that package/build has made, and other versions of it."""

import sys
import tempfile
from pathlib import Path

from .commands import TARGET, run


def find_package() -> Path:
    architecture = run("dpkg", "--print-architecture").strip()
    return next((TARGET / "package").glob(f"vipward_*_{architecture}.deb"), None) or sys.exit(
        "no package found: run package/build first"
    )


def repackage(package: Path, version_suffix: str, program: str | None = None) -> Path:
    """Writes `package`, unless it exists. `program` is a script that replaces the binary."""
    if package.exists():
        return package

    with tempfile.TemporaryDirectory(dir=package.parent) as directory:
        unpacked = Path(directory, "unpacked")
        run("dpkg-deb", "-R", find_package(), unpacked)
        run("sed", "-i", f"s/^Version: .*/&{version_suffix}/", unpacked / "DEBIAN/control")
        if program:
            (unpacked / "usr/bin/vipward").write_text(program)
        run("dpkg-deb", "-Zzstd", "-z1", "-b", unpacked, package)
    return package
