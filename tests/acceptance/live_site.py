"""Follows docs/install.md on a site that is serving, under systemd and traffic, with the real AWS CLI."""

import contextlib
import os
import pty
import re
import select
import shutil
import signal
import subprocess
import termios
import time

from account import ADDRESSES, API, INTERNET, VIP, existing_account
from harness.client import Client
from harness.network import inside
from harness.screens import require_lines
from image import REPOSITORY, run
from machine import Instance, Machine
from waiting import demand, hold_for, wait_until

GUIDE = (REPOSITORY / "docs/install.md").read_text(encoding="utf-8")
UNINSTALL = (REPOSITORY / "docs/uninstall.md").read_text(encoding="utf-8")
# The guide's values, for which the lab has its own.
EXAMPLE_VIP, EXAMPLE_ALLOCATION = "203.0.113.1", "eipalloc-0abc"
COMMANDS = ["init --start", "scp ", "bash prepare-aws.sh", "init --join --start", "vipward wait"]
TOKEN = re.compile(r"-----BEGIN VIPWARD JOIN TOKEN-----.*-----END VIPWARD JOIN TOKEN-----", re.S)
# A question, its default, and the guide's answer.
QUESTION = re.compile(r"^(.*?[?)A-Za-z])(?: \[[^]]*\])?:(?: (.*))?$", re.M)
SITE = 'server { listen 80; location / { return 200 "$hostname"; } }\n'
SCREEN_COLUMNS, SCREEN_LINES = 80, 24
# The lab's lag, and the time for which the client waits.
SWAP_SECONDS = 3


def guide_commands():
    lines = "".join(re.findall(r"```sh\n(.*?)```", GUIDE, re.S)).replace(EXAMPLE_VIP, VIP).splitlines()
    return [line.partition("# on ")[0].strip() for line in lines]


def command(words):
    return next(line for line in guide_commands() if words in line)


def guide_output(words):
    """The block of output that contains these words."""
    return next(block for block in re.findall(r"```text\n(.*?)```", GUIDE, re.S) if words in block)


def require_output(words, screen):
    require_lines(guide_output(words), screen)


def require_on_last_screen(first_words, screen):
    """The output from these words on, and the shell's prompt, must fit into the window, and end with the next steps."""
    demand(first_words in screen, f"init has not printed {first_words!r}:\n{screen}")
    lines = screen[screen.index(first_words) :].splitlines()
    fits = len(lines) < SCREEN_LINES and all(len(line) <= SCREEN_COLUMNS for line in lines)
    demand(fits, f"the {len(lines)} lines from {first_words!r} on do not fit:\n{TOKEN.sub('TOKEN', screen)}")
    demand("warning: " not in screen.partition("Next steps")[2], f"a warning follows the steps:\n{screen}")


class Site:
    def __init__(self, account, files):
        self.account, self.lab, self.machines, self.token = account, account.lab, {}, ""
        self.files = files
        self.lab.count += 1
        self.workstation = self.lab.directory / f"workstation-{self.lab.count}"
        self.workstation.mkdir()
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.workstation / "key")

        for name in ADDRESSES:
            self.machines[name] = self.boot(name)
        for name in ADDRESSES:
            self.install(name)

        self.client = Client(INTERNET, VIP, 0.05)
        wait_until("the site serves", lambda: self.client.steady_server(1) == "lb-a")
        self.started = time.monotonic()

    def boot(self, name):
        account, interface = self.account, self.account.interfaces[name]
        (found,) = account.ec2.describe_network_interfaces(NetworkInterfaceIds=[interface])["NetworkInterfaces"]
        key = (self.workstation / "key.pub").read_text()
        instance = Instance(
            account.instances[name], interface, found["MacAddress"], [ADDRESSES[name]], None, None, b"", key, None
        )
        instance.vpc, instance.api_address = account.vpc, API

        machine = self.lab.cloud.machines[instance.id] = Machine(self.lab.directory, instance)
        for path, text in self.files.items():
            machine.write(path, text)
        shutil.copy(self.lab.package, machine.root / "srv")
        machine.start()
        return machine

    def install(self, name):
        container = self.machines[name].container
        container.wait_booted()
        container.shell(f"echo {name} >/etc/hostname && hostname {name} && systemctl enable --now nginx")
        self.type_in(name, command("apt install"), {"[Y/n]": ""})

    def replace(self, name):
        """Terminates a machine, and launches an empty one with the same private address."""
        self.account.replace(name)
        self.machines[name] = self.boot(name)
        self.install(name)

    def type_in(self, name, line, answers=None, code=0, has_window=False):
        """Runs a command on a terminal, and types each answer after its prompt. Returns the screen.

        Without a window, the terminal has no size, so vipward neither wraps nor shortens its output.
        """
        container, pending = self.machines[name].container, list((answers or {}).items())
        terminal, device = pty.openpty()
        if has_window:
            termios.tcsetwinsize(device, (SCREEN_LINES, SCREEN_COLUMNS))
        shell = [*container.enter(), "setsid", "--ctty", "--wait", "sh", "-c", f"cd /srv && {line}"]
        process = subprocess.Popen(shell, stdin=device, stdout=device, stderr=device, env=container.environment)

        screen, deadline = b"", time.monotonic() + 400
        while time.monotonic() < deadline:
            has_ended = process.poll() is not None
            if select.select([terminal], [], [], 0.1)[0]:
                screen += os.read(terminal, 4096)
            elif has_ended:
                break
            elif pending and pending[0][0].encode() in screen:
                os.write(terminal, f"{pending.pop(0)[1]}\n".encode())
        process.kill()
        os.close(terminal)
        os.close(device)

        text = screen.decode().replace("\r", "")
        with (self.lab.logs / "screens.log").open("a") as log:
            log.write(f"{name}$ {line}\n{TOKEN.sub('TOKEN', text)}\n")
        demand(process.wait() == code, f"`{line}` on {name} exited with {process.returncode}:\n{text}")
        return text

    def initialize(self, line=None, allocation=None):
        dialogue = guide_output("This machine is").replace(EXAMPLE_VIP, VIP)
        dialogue = dialogue.replace(EXAMPLE_ALLOCATION, allocation or self.account.allocation)
        answers = dict(QUESTION.findall(dialogue))
        screen = self.type_in("lb-a", line or command("init --start"), answers, has_window=True)

        self.token = TOKEN.search(screen)[0]
        require_on_last_screen("Found nginx", screen)
        demand("warning" not in screen, f"init has printed a warning:\n{screen}")
        return screen

    def prepare_aws(self, **settings):
        options = f"-q -F none -i {self.workstation}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
        with inside(INTERNET):
            run("sh", "-c", f"cd {self.workstation} && " + command("scp ").replace("scp", f"scp {options}"))
        script = self.workstation / command("bash prepare-aws.sh").split()[1]
        return self.account.run_script(script, **settings)[0]

    def swap(self, answers):
        """Runs the script. Returns its output, and the time at which it moved the VIP."""
        moves = []

        def record(changes, _):
            # The first association is the rehearsal's. During the move, a node's calls can appear among the changes.
            if changes.count("AssociateAddress") == 2:
                moves.append(time.monotonic())

        return self.prepare_aws(answers=answers, on_change=record), moves[0]

    def join(self):
        return self.type_in("lb-b", command("init --join --start"), {"press Enter": self.token}, has_window=True)

    def require_no_loss_except_in(self, *swaps):
        lost = [
            sample
            for sample in self.client.samples(self.started)
            if not sample.server and not any(abs(sample.sent - swapped) < SWAP_SECONDS for swapped in swaps)
        ]
        demand(not lost, f"{len(lost)} requests failed outside the swaps at {swaps}, first {lost[:3]}")

    def require_healthy(self):
        for name in ADDRESSES:
            self.type_in(name, "sudo vipward wait && sudo -u vipward vipward check --cloud")
        wait_until("the bridge", lambda: any("accepts the connections" in self.status(name) for name in ADDRESSES))

    def early_status(self):
        """What `status` shows on lb-a while the cluster has no master."""
        return self.type_in("lb-a", "sudo vipward status || true", has_window=True)

    def status(self, name):
        return self.machines[name].container.inside("vipward", "status")

    @contextlib.contextmanager
    def watching(self):
        """Runs the guide's `drill watch`. The list gets its output."""
        program, *arguments = command("drill watch").split()
        with inside(INTERNET):
            process = subprocess.Popen(
                [self.machines["lb-b"].root / "usr/bin" / program, *arguments],
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
        output = []
        try:
            time.sleep(2)
            yield output
        finally:
            process.send_signal(signal.SIGINT)
            output.append(process.communicate(timeout=30)[0])


@contextlib.contextmanager
def live_site(lab, files=None):
    with existing_account(lab) as account:
        site = Site(account, files or {"etc/nginx/sites-available/default": SITE})
        try:
            yield site
        finally:
            site.client.stop()


def a_live_site_becomes_a_pair_in_five_commands(lab):
    first = guide_commands().index(command("apt install")) + 1
    steps = guide_commands()[first : first + len(COMMANDS)]
    demand(all(words in step for words, step in zip(COMMANDS, steps)), f"the guide's commands are {steps}")

    with live_site(lab) as site:
        screen = site.initialize()
        require_output("This machine is", screen)
        require_output("Next steps", screen)
        wait_until("the first preflight", lambda: "FAILING" in site.early_status())
        require_output("is new", site.early_status())

        output, swapped = site.swap("y\ny\n")
        require_output("Plan:", output)
        demand("warning" not in site.join(), "the join printed a warning")
        require_output("safe to continue", site.type_in("lb-b", command("vipward wait")))
        site.require_healthy()
        site.require_no_loss_except_in(swapped)

        with site.watching() as watched:
            stopped = time.monotonic()
            site.type_in("lb-a", command("stop nginx"))
            wait_until("the failover", lambda: site.account.public_ips().get("10.0.2.20") == VIP)
            wait_until("lb-b has EC2's response", lambda: "failover in progress" not in site.status("lb-b"))
            wait_until("service", lambda: site.client.steady_server(3) == "lb-b")
        refused = [sample for sample in site.client.samples(stopped) if not sample.server and not sample.is_cut]
        demand(not refused, f"stopping nginx has refused {refused[:3]}")
        require_output("requests", watched[0])
        # The process check fails first. The guide shows the status once the port check has failed too.
        wait_until("lb-a's port check fails", lambda: "nginx-port" in site.status("lb-b"))
        require_output("lb-b serves", site.type_in("lb-b", command("vipward status")))

        site.type_in("lb-a", command("start nginx"))
        site.require_healthy()
        site.machines["lb-b"].stop(orderly=False)
        wait_until("lb-a serves after the death of lb-b", lambda: site.client.steady_server(3) == "lb-a")


def a_node_may_join_before_the_script_has_run(lab):
    with live_site(lab) as site:
        site.initialize()
        require_on_last_screen("warning: ", site.join())
        demand("run prepare-aws.sh" in site.early_status(), "the status does not name the script")

        # The cluster forms while the user is reading the second question.
        site.prepare_aws(answers="y\nn\n", code=1)
        wait_until("the warning", lambda: "not on its private_ip 10.0.1.20" in site.status("lb-a"), within=180)
        wait_until("a master", lambda: "lb-a serves" in site.status("lb-b"), within=180)
        hold_for(30, "the VIP stays", lambda: site.account.public_ips().get("10.0.1.10") == VIP)
        status = site.type_in("lb-a", "sudo vipward status || true")
        demand("accepts the connections" not in status, f"the status promises the bridge:\n{status}")

        _, swapped = site.swap("y\n")
        site.require_healthy()
        site.require_no_loss_except_in(swapped)
        demand("mv" not in site.type_in("lb-a", command("init --start"), code=1), "a member is offered a new start")


def a_wrong_allocation_id_is_detected_and_corrected(lab):
    with live_site(lab) as site:
        other = site.account.ec2.allocate_address(Address="198.51.100.3", Domain="vpc")["AllocationId"]
        site.initialize(allocation=other)
        site.join()
        demand(
            "with the right allocation ID" in " ".join(site.prepare_aws(answers="y\n", code=1).split()), "no refusal"
        )

        site.initialize(site.type_in("lb-a", command("init --start"), code=1).splitlines()[-1])
        _, swapped = site.swap("y\ny\n")
        paste = {"press Enter": site.token}
        site.type_in("lb-b", site.type_in("lb-b", command("init --join"), paste, code=1).splitlines()[-1], paste)

        site.require_healthy()
        site.require_no_loss_except_in(swapped)
        demand(other in site.machines["lb-a"].container.read("etc/vipward/previous-1/vipward.toml"), "a file is lost")


def uninstall(site):
    """Follows docs/uninstall.md while lb-b is the master. Returns the time at which the VIP moved."""
    first_part = UNINSTALL.partition("\n## Other VIPs")[0]
    lines = "".join(re.findall(r"```sh\n(.*?)```", first_part, re.S)).splitlines()
    write, stop, undo, remove = (line.partition("# on ")[0].strip() for line in lines)

    site.type_in("lb-a", write)
    script = site.workstation / "prepare-aws.sh"
    script.write_text(site.machines["lb-a"].container.read("srv/prepare-aws.sh"))
    for name in ADDRESSES:
        site.type_in(name, stop)

    moves = []
    output, changes = site.account.run_script(
        script, *undo.split()[2:], answers="y\n", on_change=lambda *_: moves.append(time.monotonic())
    )
    demand(changes == ["DisassociateAddress", "AssociateAddress"], f"--undo has called {changes}")
    require_lines(re.findall(r"```text\n(.*?)```", first_part, re.S)[0], output)

    for name in ADDRESSES:
        site.type_in(name, remove, {"[Y/n]": ""})
    site.account.run_commands("\n".join(re.findall("^  aws .*", output.partition("has not run them")[2], re.M)))
    return moves[-1]


def a_live_site_survives_installing_failing_over_and_uninstalling(lab):
    with live_site(lab) as site:
        site.initialize()
        _, swapped = site.swap("y\ny\n")
        site.join()
        site.require_healthy()

        # The master's daemon crashes, and systemd restarts it.
        site.type_in("lb-a", "sudo systemctl kill --signal KILL vipward")
        wait_until("the failover", lambda: site.account.public_ips().get("10.0.2.20") == VIP)
        site.require_healthy()

        returned = uninstall(site)
        wait_until("lb-a serves", lambda: site.client.steady_server(3) == "lb-a")
        site.require_no_loss_except_in(swapped, returned)

        site.machines["lb-b"].stop(orderly=False)
        site.machines["lb-a"].stop(orderly=True)
        site.machines["lb-a"].start()
        site.machines["lb-a"].container.wait_booted()
        wait_until("lb-a serves after the reboot", lambda: site.client.steady_server(3) == "lb-a")
        addresses = site.machines["lb-a"].container.inside("ip", "address")
        demand("10.0.1.20" not in addresses, f"the site may still depend on vipward's address:\n{addresses}")


ALL = [
    a_live_site_survives_installing_failing_over_and_uninstalling,
    a_live_site_becomes_a_pair_in_five_commands,
    a_node_may_join_before_the_script_has_run,
    a_wrong_allocation_id_is_detected_and_corrected,
]
