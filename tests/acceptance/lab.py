"""LocalStack, the gateway and the data plane, and the acceptance run as a user starts it."""

import contextlib
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import network
import provider
from cloud import REGION, Cloud, client
from gateway import ACCOUNT, Gateway
from image import AWS_CLIS, REPOSITORY, run
from machine import DEBIAN_13_IMAGE, ENVIRONMENT, GATEWAY, PORT
from waiting import demand, wait_until

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target"))
DEBIAN = {
    "ami_id": "ami-0123456789abcdef0", "name": "debian-12-amd64-20260101-1", "owner_id": "136693071363", "public": True, "architecture": "x86_64",
    "virtualization_type": "hvm", "root_device_type": "ebs", "root_device_name": "/dev/xvda", "description": "Debian 12",
}  # fmt: skip
# A test defines their contents in `Cloud.images`.
OWN_IMAGES = [f"ami-{number:017}" for number in range(1, 6)]


class Lab:
    def __init__(self, directory: Path, logs: Path, services: str) -> None:
        self.directory, self.logs = directory, logs
        packages = (
            [os.environ["VIPWARD_PACKAGE"]]
            if "VIPWARD_PACKAGE" in os.environ
            else sorted(TARGET.glob("package/vipward_*_amd64.deb"))
        )
        demand(packages, "there is no Debian package: run package/build")
        self.package = Path(packages[-1]).resolve()
        network.build()
        # The provider prefixes this endpoint's host name with the account ID.
        (directory / "hosts").write_text(f"127.0.0.1 localhost\n{GATEWAY} s3-control.test {ACCOUNT}.s3-control.test\n")
        run("mount", "--bind", directory / "hosts", "/etc/hosts")
        debian_13 = DEBIAN | {"ami_id": DEBIAN_13_IMAGE, "name": "debian-13-amd64-20260101-1"}
        own_images = [DEBIAN | {"ami_id": image, "name": image} for image in OWN_IMAGES]
        (directory / "images.json").write_text(json.dumps([DEBIAN, debian_13, *own_images]))
        (directory / "terraform.rc").write_text(
            f'provider_installation {{\n  filesystem_mirror {{\n    path = "{provider.MIRROR}"\n  }}\n}}\n'
        )
        for name in [
            name for name in os.environ if name.startswith(("AWS_", "TF_")) or name.lower().endswith("_proxy")
        ]:
            del os.environ[name]
        os.environ.update(
            AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE="/nonexistent", AWS_SHARED_CREDENTIALS_FILE="/nonexistent"
        )
        settings = {
            "PORT": "4566",
            "SERVICES": services,
            "FILESYSTEM_ROOT": str(directory / "localstack"),
            "MOTO_AMIS_PATH": str(directory / "images.json"),
        }
        with (logs / "localstack.log").open("wb") as log:
            # It ends with the PID namespace.
            subprocess.Popen(
                [REPOSITORY / "localstack/run", "serve"],
                env=os.environ | settings,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.environment = os.environ | {
            "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": REGION, "AWS_ENDPOINT_URL": ENVIRONMENT["AWS_ENDPOINT_URL"],
            "AWS_ENDPOINT_URL_S3_CONTROL": f"http://s3-control.test:{PORT}", "TF_CLI_CONFIG_FILE": str(directory / "terraform.rc"),
        }  # fmt: skip
        self.environment["PATH"] = self.path_with_aws_cli(1)
        self.cloud = Cloud(directory, logs)
        self.gateway = Gateway(self.cloud)
        threading.Thread(target=self.gateway.serve_forever, daemon=True).start()
        wait_until("LocalStack starts", lambda: b"\nReady." in (logs / "localstack.log").read_bytes(), within=300)
        self.count = 0

    def path_with_aws_cli(self, version: int) -> str:
        """A PATH in which `aws` has that major version. The first call preloads it. Only version 1 has concurrent callers."""
        python, script = str(AWS_CLIS[version] / "bin/python"), str(Path(__file__).with_name("aws_cli.py"))
        socket, program = self.directory / f"aws-{version}.sock", self.directory / f"aws-{version}/aws"
        if not program.exists():
            with (self.logs / f"aws-cli-{version}.log").open("wb") as log:
                # It ends with the PID namespace.
                command = [python, "-I", script, "serve" if version == 1 else "serve-in-turn", str(socket)]
                subprocess.Popen(command, env=self.environment, stdout=log, stderr=log, start_new_session=True)
            wait_until("the AWS CLI starts", socket.exists, within=300)

            program.parent.mkdir()
            program.write_text(f'#!/bin/sh\nexec {shlex.join([python, "-IS", script, "call", str(socket)])} "$@"\n')
            program.chmod(0o755)
        return f"{program.parent}:{os.environ['PATH']}"

    def module(self) -> Path:
        """A copy of the module that a test may change."""
        self.count += 1
        return Path(
            shutil.copytree(
                REPOSITORY / "terraform",
                self.directory / f"module-{self.count}",
                ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*"),
            )
        )

    @contextlib.contextmanager
    def shared_provider(self) -> Iterator[None]:
        """Saves most of Terraform's CPU time."""
        before = self.environment
        with provider.running(before) as variables:
            self.environment = before | variables
            try:
                yield
            finally:
                self.environment = before

    def start(self, *arguments: str, module: Path = REPOSITORY / "terraform", answer: str = "") -> "Run":
        self.count += 1
        directory = self.directory / f"run {self.count}"
        return Run(
            self, module, directory, ["--package", str(self.package), "--directory", str(directory), *arguments], answer
        )

    def resources(self) -> set[str]:
        """Everything in the account, found without tags and without the code under test."""
        ec2, iam = self.cloud.ec2, self.cloud.iam
        instances = [instance for found in ec2.describe_instances()["Reservations"] for instance in found["Instances"]]
        found = {instance["InstanceId"] for instance in instances if instance["State"]["Name"] != "terminated"}
        for call, key, name in (
            (ec2.describe_vpcs, "Vpcs", "VpcId"), (ec2.describe_subnets, "Subnets", "SubnetId"), (ec2.describe_addresses, "Addresses", "AllocationId"),
            (ec2.describe_security_groups, "SecurityGroups", "GroupId"), (ec2.describe_key_pairs, "KeyPairs", "KeyName"), (ec2.describe_volumes, "Volumes", "VolumeId"),
            (ec2.describe_internet_gateways, "InternetGateways", "InternetGatewayId"), (ec2.describe_route_tables, "RouteTables", "RouteTableId"),
            (ec2.describe_network_interfaces, "NetworkInterfaces", "NetworkInterfaceId"), (ec2.describe_launch_templates, "LaunchTemplates", "LaunchTemplateId"),
            (iam.list_roles, "Roles", "RoleName"), (iam.list_instance_profiles, "InstanceProfiles", "InstanceProfileName"),
            (client("ssm").describe_parameters, "Parameters", "Name"), (client("s3").list_buckets, "Buckets", "Name"),
        ):  # fmt: skip
            found |= {item[name] for item in call()[key]}
        kms = client("kms")
        keys = [kms.describe_key(KeyId=key["KeyId"])["KeyMetadata"] for key in kms.list_keys()["Keys"]]
        found |= {key["KeyId"] for key in keys if key["KeyManager"] == "CUSTOMER" and key["KeyState"] == "Enabled"}
        return found | set(self.gateway.scaling.groups) | self.gateway.sessions


class Run:
    """One process of terraform/acceptance/run, in a process group of its own like a shell's job."""

    def __init__(self, lab: Lab, module: Path, directory: Path, arguments: list[str], answer: str = "") -> None:
        self.lab, self.module, self.directory = lab, module, directory
        self.log = lab.logs / f"run-{lab.count}.log"
        with self.log.open("wb") as log:
            command = [sys.executable, str(module / "acceptance/run"), *arguments]
            self.process = subprocess.Popen(
                command, env=lab.environment, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )
        assert self.process.stdin
        self.process.stdin.write(answer.encode())
        self.process.stdin.close()

    def output(self) -> str:
        return self.log.read_text()

    def wait_for_output(self, text: str, seconds: float = 600) -> None:
        wait_until(
            f"the run prints {text!r}", lambda: self.process.poll() is not None or text in self.output(), within=seconds
        )
        demand(text in self.output(), f"the run ended without printing {text!r}:\n{self.output()}")

    def send(self, number: signal.Signals) -> None:
        """To the process group, as a terminal does."""
        os.killpg(self.process.pid, number)

    def expect(self, code: int, seconds: float = 900) -> None:
        self.process.wait(seconds)
        for name in ("report.md", "work/terraform.log"):
            if (self.directory / name).exists():
                shutil.copy(self.directory / name, self.log.with_suffix(f".{Path(name).name}"))
        demand(
            self.process.returncode == code,
            f"the exit code is {self.process.returncode} instead of {code}:\n{self.output()}",
        )

    def clean_up(self) -> "Run":
        self.lab.count += 1
        return Run(self.lab, self.module, self.directory, ["--clean-up", str(self.directory)])

    def report(self) -> Any:
        return json.loads((self.directory / "report.json").read_text())

    def steps(self, status: str) -> dict[str, Any]:
        return {step["step"]: step for step in self.report()["steps"] if step["status"] == status}
