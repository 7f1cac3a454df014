#!/usr/bin/env python3
"""Makes this machine the node that Terraform says it is: vipward's package, its configuration, the cluster's key, the running daemon.

vipward's Terraform module runs it at the first boot. Run it again (sudo vipward-configure) on one node after the other when an apply has changed the
configuration or the package. It does only what is left to do, and a configuration that `vipward check` refuses changes nothing.
`vipward-configure login` installs the agent of AWS's Session Manager, where the image has none. `vipward-configure alarm TOPIC` is vipward's hook that tells of an
alarm by SNS. `vipward-configure boot` runs only the boot steps that have not succeeded yet. `vipward-configure imds` restricts the instance metadata service
to a few users.

Python's standard library alone, since nothing else is on every image: hence the few lines that sign a request to AWS.
"""

import base64
import fcntl
import glob
import grp
import gzip
import hashlib
import hmac
import json
import os
import pwd
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

SETTINGS = json.loads(r"""@SETTINGS@""")

# Each file is the script of a boot step that has not succeeded yet.
STEPS = "/var/lib/vipward-boot"
NODE_STEP = f"{STEPS}/4-node"
IN_STEP = "VIPWARD_BOOT_STEP" in os.environ
# At a first boot the role, the routes and the public address may come a little later than the machine.
# A boot step gives up early, so that the other steps are retried too.
PATIENCE = 30 if IN_STEP else 600
CONFIGURATION = "/etc/vipward/vipward.toml"
KEY = "/etc/vipward/cluster.key"
PACKAGES = "/var/cache/vipward"
# Whoever logs in reads it.
NOTICE = "/etc/motd.d/vipward"
UNIT = "/etc/systemd/system/vipward.service.d/kernel-addresses.conf"
CAPABILITIES = """# Made by vipward-configure: this node's kernel gets addresses from vipward.
[Service]
AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW
"""


class NotYet(Exception):
    """What may be there in a moment, and why it is not."""


def say(text):
    print(f"vipward-configure: {text}", flush=True)


def run(*command):
    """Runs a command, and ends with its output when it fails."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"vipward-configure: `{' '.join(command)}` failed:\n{done.stdout.strip()}")


# --- AWS ------------------------------------------------------------------------------------------


def ask(request):
    """The body of the answer to a request."""
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.read()
    except urllib.error.HTTPError as error:
        raise NotYet(f"{request.host} says {error.code}: {error.read(300).decode(errors='replace').strip()}") from error
    except OSError as error:
        raise NotYet(f"{request.host}: {error}") from error


def credentials():
    """Those of the instance's role, from instance metadata (IMDSv2)."""
    metadata = os.environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://169.254.169.254").rstrip("/")
    ttl = {"X-aws-ec2-metadata-token-ttl-seconds": "60"}
    token = ask(urllib.request.Request(f"{metadata}/latest/api/token", headers=ttl, method="PUT")).decode()
    place = f"{metadata}/latest/meta-data/iam/security-credentials/"
    headers = {"X-aws-ec2-metadata-token": token}
    role = ask(urllib.request.Request(place, headers=headers)).decode().split()[0]
    return json.loads(ask(urllib.request.Request(place + role, headers=headers)))


def signed(service, url, body=b"", headers=None, keys=None, now=None):
    """A request with AWS's Signature Version 4 (https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html)."""
    keys = keys or credentials()
    parts = urllib.parse.urlsplit(url)
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now))
    digest = hashlib.sha256(body).hexdigest()
    headers = {**(headers or {}), "host": parts.netloc, "x-amz-date": stamp, "x-amz-content-sha256": digest}
    if keys.get("Token"):
        headers["x-amz-security-token"] = keys["Token"]
    names = ";".join(sorted(headers))
    lines = "".join(f"{name}:{headers[name]}\n" for name in sorted(headers))
    canonical = "\n".join(["POST" if body else "GET", parts.path or "/", "", lines, names, digest])
    scope = f"{stamp[:8]}/{SETTINGS['region']}/{service}/aws4_request"
    text = "\n".join(["AWS4-HMAC-SHA256", stamp, scope, hashlib.sha256(canonical.encode()).hexdigest()])
    key = ("AWS4" + keys["SecretAccessKey"]).encode()
    for part in [*scope.split("/"), text]:
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={keys['AccessKeyId']}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return urllib.request.Request(url, data=body or None, headers=headers)


def endpoint(service):
    """Where a service answers; the two variables mean what they mean to AWS's SDKs."""
    given = os.environ.get(f"AWS_ENDPOINT_URL_{service.upper()}") or os.environ.get("AWS_ENDPOINT_URL")
    return (given or f"https://{service}.{SETTINGS['region']}.{SETTINGS['dns_suffix']}").rstrip("/")


def alarm(topic):
    """Tells an SNS topic of the alarm that vipward's hook has in its environment."""
    name, node, severity, message = (os.environ.get(f"VIPWARD_{word}", "") for word in ("ALARM", "NODE", "SEVERITY", "MESSAGE"))
    if severity == "note":
        return
    cluster = os.environ.get("VIPWARD_CLUSTER", "")
    text = f"{message}\n\n{node} of {cluster} says so: {name} ({severity}).\nWhat to do: sudo vipward status"
    # SNS takes 100 characters of ASCII.
    subject = f"vipward {cluster}: {name} on {node}".encode("ascii", "replace").decode()[:100]
    form = {"Action": "Publish", "Version": "2010-03-31", "TopicArn": topic, "Subject": subject, "Message": text}
    headers = {"content-type": "application/x-www-form-urlencoded"}
    patiently(topic, lambda: ask(signed("sns", endpoint("sns") + "/", urllib.parse.urlencode(form).encode(), headers)), patience=20)


def read_parameters(*names):
    """The decrypted values, in the order of the names."""
    headers = {"content-type": "application/x-amz-json-1.1", "x-amz-target": "AmazonSSM.GetParameters"}
    body = json.dumps({"Names": names, "WithDecryption": True}).encode()
    answer = json.loads(ask(signed("ssm", endpoint("ssm") + "/", body, headers)))
    values = {parameter["Name"]: parameter["Value"] for parameter in answer["Parameters"]}
    missing = [name for name in names if name not in values]
    if missing:
        raise NotYet(f"Parameter Store has no {' and no '.join(missing)}")
    return [values[name] for name in names]


def parameters():
    """What this node is to be, and the cluster's key."""
    configuration, key = read_parameters(SETTINGS["configuration"], SETTINGS["key"])
    return json.loads(gzip.decompress(base64.b64decode(configuration))), key


def patiently(what, action, *arguments, patience=PATIENCE):
    """Repeats an action until it succeeds, and says why it does not."""
    deadline, told = time.monotonic() + patience, None
    while True:
        try:
            return action(*arguments)
        except NotYet as error:
            if time.monotonic() > deadline:
                sys.exit(f"vipward-configure: gave up waiting for {what}: {error}")
            if str(error) != told:
                say(f"waiting for {what}: {error}")
                told = str(error)
            time.sleep(3)


# --- this machine ---------------------------------------------------------------------------------


def unpack(content):
    """Has apt install what was fetched."""
    with tempfile.TemporaryDirectory(prefix="vipward-") as directory:
        os.chmod(directory, 0o755)  # apt reads it as a user of its own.
        fresh = f"{directory}/fetched.deb"
        write(fresh, content, 0o644)
        os.environ["DEBIAN_FRONTEND"] = "noninteractive"
        # A recommended package would fail the installation on a node without a package mirror.
        run("apt-get", "install", "-yq", "--no-install-recommends", "--allow-downgrades", "-o", "DPkg::Lock::Timeout=300", fresh)


def architecture() -> str:
    return subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()


def login():
    """Lets people in by Session Manager."""
    units = subprocess.run(["systemctl", "list-unit-files", "--no-legend", "*amazon-ssm-agent*"], stdout=subprocess.PIPE, check=False).stdout
    if units:
        return
    region = SETTINGS["region"]
    url = f"https://s3.{region}.{SETTINGS['dns_suffix']}/amazon-ssm-{region}/latest/debian_{architecture()}/amazon-ssm-agent.deb"
    # Whoever has no way there has to have the agent in the image, and waits for nothing.
    unpack(patiently("Session Manager's agent", lambda: ask(urllib.request.Request(url)), patience=0))
    run("systemctl", "enable", "--now", "--quiet", "amazon-ssm-agent")
    say("Session Manager's agent runs: you can log in")


def restrict_imds():
    """Runs the module's imds.sh.tftpl, which has the current users."""
    script = patiently("the IMDS script", read_parameters, SETTINGS["imds"], patience=30)
    if subprocess.run(["bash", "-c", *script], check=False).returncode != 0:
        sys.exit("vipward-configure: the IMDS script failed")


def install(package):
    """Installs the package, unless it is the one that was installed last. Returns whether it did."""
    sha256 = package["sha256"]
    path = f"{PACKAGES}/vipward-{sha256[:16]}.deb"
    if os.path.exists(path):
        return False
    url = package["url"]

    def fetch():
        if not url.startswith("s3://"):
            return ask(urllib.request.Request(url))
        return ask(signed("s3", f"{endpoint('s3')}/{urllib.parse.quote(url[len('s3://'):])}"))

    content = patiently(url, fetch)
    found = hashlib.sha256(content).hexdigest()
    if found != sha256:
        sys.exit(f"vipward-configure: {url} has the SHA-256 {found}, and not {sha256}: it is not installed")
    os.makedirs(PACKAGES, exist_ok=True)
    unpack(content)
    write(path, b"", 0o644)
    for other in os.listdir(PACKAGES):
        if f"{PACKAGES}/{other}" != path:
            os.remove(f"{PACKAGES}/{other}")
    say(f"installed {url}")
    return True


def default_package(packages: dict[str, dict[str, str]]) -> "dict[str, str] | None":
    """The release's package, unless vipward was installed by other means."""
    is_installed = shutil.which("vipward")
    if packages and shutil.which("apt-get") and (os.path.exists(PACKAGES) or not is_installed):
        return packages[architecture()]
    if not is_installed:
        sys.exit("vipward-configure: vipward is not installed: install it, or on Debian and Ubuntu, set the module's `package`")
    return None


def belong(descriptor, mode, owner, group):
    """Gives an open file its mode, its owner and its group."""
    os.fchmod(descriptor, mode)
    if owner:
        user = pwd.getpwnam(owner)
        os.fchown(descriptor, user.pw_uid, user.pw_gid)
    if group:
        os.fchown(descriptor, -1, grp.getgrnam(group).gr_gid)


def write(path, content, mode, owner=None, group=None):
    """Makes the file so, at once or not at all. Whether it was different."""
    try:
        with open(path, "rb") as file:
            if file.read() == content:
                belong(file.fileno(), mode, owner, group)  # A person may have copied it.
                return False
    except FileNotFoundError:
        os.makedirs(os.path.dirname(path), exist_ok=True)
    fresh = f"{path}.new"
    if os.path.exists(fresh):
        os.remove(fresh)
    with os.fdopen(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        belong(file.fileno(), mode, owner, group)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    os.replace(fresh, path)
    return True


def check(configuration):
    """Ends here if vipward would not take it."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(configuration)
        file.flush()
        run("vipward", "check", "--config", file.name)


def set_capabilities(wanted):
    """Grants or withdraws the capabilities for the daemon's next start. Returns whether they are newly granted."""
    if wanted:
        return write(UNIT, CAPABILITIES.encode(), 0o644)
    if os.path.exists(UNIT):
        os.remove(UNIT)
    return False


def has_address(ips: list[str]) -> bool:
    links = json.loads(subprocess.check_output(["ip", "-j", "address"]))
    return any(address.get("local") in ips for link in links for address in link["addr_info"])


def disable_network_refresh(ips: list[str]) -> None:
    """After a secondary address moves, Amazon Linux's refresh reloads systemd-networkd, which briefly drops the primary address."""
    if not os.path.exists("/usr/lib/systemd/system/refresh-policy-routes@.timer"):
        return
    if has_address(ips):
        # The same drop-in as config/ec2-net-utils.conf.
        write("/etc/systemd/system/refresh-policy-routes@.service.d/vipward.conf", f"[Unit]\nConditionPathExists=!{CONFIGURATION}\n".encode(), 0o644)


# --- automatic repair: instances.tf may omit this section, and the calls to it ----------------------

PULL_UNIT = "/etc/systemd/system/vipward.service.d/pull.conf"
PULL_HEADER = "# Made by vipward-configure for automatic repair.\n"
PULL_CAPABILITIES = "CAP_DAC_OVERRIDE CAP_DAC_READ_SEARCH CAP_CHOWN CAP_FOWNER"


def pulled_patterns(configuration: str) -> list[str]:
    """The patterns of the files that this node repairs with `repair = "pull"`. A witness has none."""
    if "pull" not in configuration:
        return []
    with tempfile.NamedTemporaryFile("w") as file:
        print(configuration, file=file, flush=True)
        settings = json.loads(subprocess.check_output(["vipward", "check", "--show", "--json", "--config", file.name]))

    balancers = [link.rpartition(":")[0] for node in settings["nodes"] if node["role"] != "witness" for link in node["links"]]
    if settings.get("consistency", {}).get("repair") != "pull" or not has_address(balancers):
        return []
    return [*settings["consistency"]["files"], settings.get("lvs", {}).get("file", "")]


def set_pull_access(patterns: list[str]) -> bool:
    """Installs or removes the equivalent of config/pull.conf, unless the operator has installed one. Returns whether access is newly granted."""
    if os.path.exists(PULL_UNIT):
        with open(PULL_UNIT) as file:
            if file.readline() != PULL_HEADER:
                return False
    if not patterns:
        remove(PULL_UNIT)
        return False

    directories = {re.split(r"[*?[{\\]", pattern)[0].rpartition("/")[0] for pattern in patterns}
    paths = [json.dumps("-" + path.replace("%", "%%"), ensure_ascii=False) for path in sorted(directories) if path.startswith("/")]
    access = f"ReadWritePaths={' '.join(paths)}\nAmbientCapabilities={PULL_CAPABILITIES}\nCapabilityBoundingSet={PULL_CAPABILITIES}"
    return write(PULL_UNIT, f"{PULL_HEADER}[Service]\nUser=root\n{access}\n".encode(), 0o644)


def renew_pull_access(step: str) -> None:
    """The sandbox makes only those directories writable that existed when the daemon started, and a retried setup creates them later."""
    if step.endswith("setup") and os.path.exists(PULL_UNIT):
        subprocess.run(["systemctl", "try-restart", "vipward"], check=False)


# --- the steps ------------------------------------------------------------------------------------


def run_steps(skip: str = "") -> bool:
    """Runs the remaining boot steps, and deletes those that succeed. Returns whether all did. The lock is held until this process exits."""
    os.makedirs(STEPS, 0o700, exist_ok=True)
    if steps := sorted(os.listdir(STEPS)):
        say(f"running the boot steps in {STEPS}: {', '.join(steps)}")
    fcntl.flock(os.open(STEPS, os.O_RDONLY), fcntl.LOCK_EX)
    failures = ""
    # The pattern excludes an editor's backup files.
    for step in sorted(set(glob.glob(f"{STEPS}/*")) - {skip, *glob.glob(f"{STEPS}/*[.~#]*")}):
        # apt refuses to run after a reboot has interrupted dpkg.
        if glob.glob("/var/lib/dpkg/updates/*"):
            subprocess.run(["dpkg", "--configure", "-a"], stdin=subprocess.DEVNULL, check=False)
        if subprocess.run(["bash", step], stdin=subprocess.DEVNULL, cwd="/", env={**os.environ, "VIPWARD_BOOT_STEP": step}, check=False).returncode == 0:
            remove(step)
            renew_pull_access(step)
        else:
            failure = f"the boot step {step} failed; `sudo vipward-configure` tries again"
            say(failure)
            failures += f"vipward-configure: {failure}\n"
    if failures:
        write(f"{NOTICE}-boot", failures.encode(), 0o644)
    else:
        remove(f"{NOTICE}-boot")
    return not failures


def remove(path: str) -> None:
    if os.path.exists(path):
        os.remove(path)


def configure():
    wanted, key = patiently("the configuration", parameters)
    package = wanted["package"] or default_package(wanted.get("default_packages", {}))
    upgraded = package and install(package)
    check(wanted["configuration"])
    # Only a first boot installs the restriction. An earlier module has no script, which must not prevent a rollback.
    if os.path.exists("/etc/systemd/system/vipward-imds.service"):
        try:
            restrict_imds()
        except SystemExit as end:
            print(end.code)
    disable_network_refresh(wanted.get("secondary_ip_nodes", []))
    granted = set_capabilities(wanted["kernel_addresses"])
    granted |= set_pull_access(pulled_patterns(wanted["configuration"]))
    run("systemctl", "daemon-reload")
    runs = subprocess.run(["systemctl", "is-active", "--quiet", "vipward"], check=False).returncode == 0
    # A daemon that starts with a different file than its peers is quarantined. So it restarts with the old file, rejoins, and then reloads.
    if runs and granted:
        say("restarting vipward with the capabilities that the new configuration needs")
        run("systemctl", "restart", "vipward")
    if runs and (granted or upgraded):
        subprocess.run(["vipward", "wait", "--timeout", "60s"], check=False)
    # All of them, whether or not the first has changed.
    changed = any([
        write(CONFIGURATION, wanted["configuration"].encode(), 0o640, group="vipward"),
        write(KEY, key.strip().encode() + b"\n", 0o600, "vipward"),
    ])
    run("systemctl", "enable", "--quiet", "vipward")
    if not runs:
        run("systemctl", "restart", "vipward")
        say("vipward runs: `sudo vipward status` shows the cluster")
    else:
        # Also if nothing has changed: the daemon may have refused the same files in an earlier run.
        if subprocess.run(["systemctl", "reload", "vipward"], check=False).returncode != 0:
            sys.exit("vipward-configure: the reload failed: `journalctl -u vipward` shows the reason. If the change requires a restart, see 'Change a setting' in the module's README")
        say("vipward was reloaded: `sudo vipward status` shows the cluster" if changed else "nothing had changed")


def main():
    if sys.argv[1:2] == ["alarm"] and len(sys.argv) == 3:
        return alarm(sys.argv[2])  # As vipward's own user.
    if os.geteuid() != 0:
        sys.exit("vipward-configure: run it as root: sudo vipward-configure")
    if sys.argv[1:] == ["login"]:
        return login()
    if sys.argv[1:] == ["imds"]:
        return restrict_imds()
    if sys.argv[1:] == ["boot"]:
        sys.exit(0 if run_steps() else 1)
    if sys.argv[1:]:
        sys.exit("vipward-configure: it takes no argument but `boot`, `imds`, `login` and `alarm TOPIC`")
    if not IN_STEP:
        run_steps(skip=NODE_STEP)
    try:
        configure()
    except SystemExit as end:
        stamp = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime())
        write(NOTICE, f"{end.code}\n(at {stamp}; `sudo vipward-configure` tries again)\n".encode(), 0o644)
        raise
    remove(NOTICE)
    if not IN_STEP:
        remove(NODE_STEP)


if __name__ == "__main__":
    main()
