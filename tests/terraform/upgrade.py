#!/usr/bin/env python3
"""Upgrades the module from earlier commits with a saved plan, on LocalStack. No instance may be stopped, changed or replaced, the
cluster key may not be rewritten, and no Elastic IP may get a different private address, either in the upgrade or in later edits.

    tests/terraform/upgrade.py [COMMIT...]
    tests/terraform/upgrade.py --prepare

Requires the git history. The last line is "N passed, N failed, 0 skipped".
"""

import ast
import base64
import gzip
import hashlib
import json
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from types import SimpleNamespace
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "terraform"))
from vipward_rollout import cluster_key  # noqa: E402

apply = SimpleNamespace(**runpy.run_path(str(Path(__file__).with_name("apply")), run_name="apply"))
judged, must = apply.judged, apply.must

COMMITS = ["e71af961", "052b93fb", "f5ffcf2", "797e796", "41a9ede", "dbf1fc0", "970e6c9e"]
# Its ID in localstack/images.json.
DEBIAN_12 = "ami-0de12000000000000"
KEY = "/vipward/web-prod/key"


def nodes(commit: str) -> dict[str, dict[str, str]]:
    """lb-a's user data is plain text. lb-b's is compressed, and almost as large as EC2 allows."""
    lines = 255 if commit in COMMITS[-2:] else 266
    setup = "\n".join(f"echo {hashlib.sha256(str(number).encode()).hexdigest()}" for number in range(lines))
    return {
        "lb-a": {"subnet_id": "${var.subnet_ids[0]}"},
        "lb-b": {"subnet_id": "${var.subnet_ids[1]}", "setup": setup},
        "witness": {"subnet_id": "${var.subnet_ids[2]}", "role": "witness"},
    }


def instances(world: Any) -> dict[str, tuple[str, str, bytes]]:
    """The ID, type and user data of each running node, as EC2 reports them."""
    found = {}
    for item in world.ec2.call("DescribeInstances").findall(".//instancesSet/item"):
        if item.findtext("instanceState/name") == "running":
            name, instance = item.findtext("tagSet/item[key='Name']/value").split()[-1], item.findtext("instanceId")
            data = world.ec2.call("DescribeInstanceAttribute", InstanceId=instance, Attribute="userData").findtext(
                "userData/value"
            )
            found[name] = (instance, item.findtext("instanceType"), base64.b64decode(data or ""))
    return found


def template_images(world: Any) -> set[str]:
    templates = [template.text for template in world.ec2.call("DescribeLaunchTemplates").iter("launchTemplateId")]
    latest = {"LaunchTemplateVersion.1": "$Latest"}
    versions = [world.ec2.call("DescribeLaunchTemplateVersions", LaunchTemplateId=id, **latest) for id in templates]
    return {version.findtext(".//imageId") for version in versions}


def call(service: str, target: str, **parameters: object) -> Any:
    script = apply.bootstrap("web-prod")
    headers = {"content-type": "application/x-amz-json-1.1", "x-amz-target": target}
    request = script["signed"](service, f"{apply.ENDPOINT}/", json.dumps(parameters).encode(), headers)
    return json.loads(script["ask"](request))


def parameter_versions() -> dict[str, int]:
    listed = call("ssm", "AmazonSSM.DescribeParameters", MaxResults=50)["Parameters"]
    return {parameter["Name"]: parameter["Version"] for parameter in listed}


def upgrade(commit: str, terraform: Any) -> None:
    """The root module is the commit's own example `minimal`."""
    module, world = terraform.module, apply.World(apply.Ec2(apply.ENDPOINT, apply.REGION))
    apply.remove_module(module)
    subprocess.run(
        ["tar", "-x", "-C", module],
        input=subprocess.check_output(["git", "archive", f"{commit}:terraform"], cwd=apply.REPOSITORY),
        check=True,
    )
    root = terraform.module = module / "examples/minimal"
    (root / "localstack_override.tf").write_text(re.sub(r" +ami_id .*\n", "", apply.OVERRIDE))
    (root / "nodes_override.tf.json").write_text(json.dumps({"module": {"vipward": {"nodes": nodes(commit)}}}))
    (root / "terraform.tfvars.json").write_text(json.dumps(world.variables("minimal")))
    set_elastic_ips(root, "mail", "public")
    must(terraform, "init", "-input=false")
    must(terraform, "apply", "-input=false", "-auto-approve")
    before, position = instances(world), apply.LOG.stat().st_size
    plain, compressed = before["lb-a"][2], before["lb-b"][2]
    covered = plain.startswith(b"#!") and compressed.startswith(b"\x1f\x8b") and len(compressed) > 16000
    judged(
        "the nodes have plain user data, and compressed user data near the limit",
        "" if covered else f"{plain[:2]!r}; {len(compressed)} bytes of {compressed[:2]!r}",
    )

    bound, versions, images = bindings(), parameter_versions(), template_images(world)
    apply.install_current_module(module)
    judged(
        "the upgrade's plan changes no instance, and replaces nothing",
        apply.disruptions(must(terraform, "plan", "-input=false", "-out=saved")),
    )
    must(terraform, "apply", "saved")
    plan = must(terraform, "plan", "-input=false")
    judged("the next plan is empty", "" if "No changes." in plan else plan)
    expected = images if commit == "e71af961" else {DEBIAN_12}
    judged(
        "the launch templates keep their Debian release", "" if template_images(world) == expected else "they do not"
    )
    judged("the upgrade rebinds no Elastic IP", "" if bindings() == bound else f"{bound} became {bindings()}")

    # The configuration of an earlier release may change.
    kept = versions if commit == "e71af961" else {KEY: versions[KEY]}
    rewritten = kept.items() - parameter_versions().items()
    judged(f"the upgrade rewrites none of {len(kept)} parameters", ", ".join(name for name, _ in rewritten))

    if commit == "e71af961":
        rotate_cluster_key(terraform)
        replace_kms_key(terraform)
    if commit == "f5ffcf2":
        edit_elastic_ips(terraform, world)
        edit_security_group(terraform)

    retag(root, "direct")
    must(terraform, "apply", "-input=false", "-auto-approve")
    retag(root, "without-refresh")
    must(terraform, "plan", "-input=false", "-refresh=false", "-out=saved")
    must(terraform, "apply", "saved")
    calls = apply.calls(apply.LOG, position)
    harmful = [call for call in calls if re.match("ec2:(Stop|Reboot|Terminate|Run|Modify)Instance", call)]
    judged(
        "EC2 was not asked to stop, change or replace an instance",
        ", ".join(harmful) if calls else "no call was logged",
    )
    judged(
        "the instances keep their IDs, types and user data",
        ", ".join(name for name, _ in before.items() ^ instances(world).items()),
    )

    must(
        terraform,
        "apply",
        "-input=false",
        "-auto-approve",
        *(f'-replace=module.vipward.aws_instance.node["{name}"]' for name in ("lb-b", "witness")),
    )
    replaced = instances(world)
    judged(
        "a replaced witness has the default type",
        "" if replaced["witness"][1] == "t3.micro" else replaced["witness"][1],
    )
    print(f"   the largest user data had {len(compressed)} bytes, and now has {len(replaced['lb-b'][2])}")
    script = apply.tests["boot"].heredoc(gzip.decompress(replaced["lb-b"][2]).decode(), "END_OF_VIPWARD_CONFIGURE")
    names = {node.id for node in ast.walk(ast.parse(script)) if isinstance(node, ast.Name)}
    judged(
        "its script uses nothing that was omitted to save space",
        ", ".join(name for name in names if "pull" in name.lower()),
    )
    retag(root, "saved")
    must(terraform, "plan", "-input=false", "-out=saved")
    must(terraform, "apply", "saved")
    judged(
        "a saved plan keeps a new instance with the largest user data",
        "" if instances(world) == replaced else "an instance has changed",
    )


def module_kms_key(terraform: Any) -> str:
    resources = json.loads((terraform.module / "terraform.tfstate").read_text())["resources"]
    (key,) = [entry for entry in resources if entry["type"] == "aws_kms_key" and "module" in entry]
    return str(key["instances"][0]["attributes"]["arn"])


def store_cluster_key(text: str, kms_key: str) -> None:
    call("ssm", "AmazonSSM.PutParameter", Name=KEY, Value=text, Type="SecureString", KeyId=kms_key, Overwrite=True)


def rotate_cluster_key(terraform: Any) -> None:
    def history(name: str, *, decrypts: bool) -> Any:
        return call("ssm", "AmazonSSM.GetParameterHistory", Name=name, WithDecryption=decrypts)["Parameters"]

    aws: Any = SimpleNamespace(parameter_history=history)
    old, new = apply.parameter("web-prod")[1], base64.b64encode(bytes(range(48))).decode()
    warnings = [cluster_key.warning(aws, KEY)]
    for lines in ([old, new], [new, old], [new]):
        store_cluster_key("\n".join(lines), module_kms_key(terraform))
        warnings.append(cluster_key.warning(aws, KEY))

    is_right = all("is not protected" in (text or "") for text in warnings[:-1]) and not warnings[-1]
    judged("a rollout reports the unprotected key until its rotation is complete", "" if is_right else str(warnings))
    plan = must(terraform, "plan", "-input=false")
    judged("the plan is empty after the rotation", "" if "No changes." in plan else plan)


def replace_kms_key(terraform: Any) -> None:
    """The operator's key is created in the same apply, so its ARN is unknown in the plan."""
    root, former = terraform.module, module_kms_key(terraform)
    (root / "own.tf").write_text('resource "aws_kms_key" "own" {}\noutput "own" { value = aws_kms_key.own.arn }\n')
    (root / "own_override.tf").write_text('module "vipward" { kms_key_arn = aws_kms_key.own.arn }\n')

    def state() -> str:
        return str(call("kms", "TrentService.DescribeKey", KeyId=former)["KeyMetadata"]["KeyState"])

    code, output = terraform.run("apply", "-no-color", "-input=false", "-auto-approve")
    is_refused = code and "NEW_KMS_KEY_ARN" in output and state() == "Enabled"
    judged(
        "the module's KMS key is not deleted while it is in use", "" if is_refused else f"{state()}\n{output[-3000:]}"
    )

    store_cluster_key(apply.parameter("web-prod")[1], json.loads(terraform.run("output", "-json")[1])["own"]["value"])
    must(terraform, "apply", "-input=false", "-auto-approve")
    judged("it is deleted afterwards", "" if state() == "PendingDeletion" else state())


def set_elastic_ips(root: Path, *names: str) -> None:
    group = {"priority": {"lb-a": 200, "lb-b": 100}, "addresses": {name: {"kind": "elastic-ip"} for name in names}}
    (root / "groups_override.tf.json").write_text(json.dumps({"module": {"vipward": {"groups": {"web": group}}}}))


def configuration() -> Any:
    """The vipward.toml that a node would fetch."""
    return tomllib.loads(apply.parameter("web-prod")[0]["configuration"])


def bindings() -> dict[str, str]:
    """The allocation that is bound to each private address."""
    addresses = configuration()["groups"][0]["addresses"]
    return {ip: address["allocation_id"] for address in addresses for ip in address["private_ip"].values()}


def edit_elastic_ips(terraform: Any, world: Any) -> None:
    """Each load balancer first gets a private address that sorts before its others."""
    for node in configuration()["nodes"][:2]:
        primary = node["links"][0].partition(":")[0]
        subnet = {f"{primary.rpartition('.')[0]}.{host}" for host in range(4, 255)}
        first = {"PrivateIpAddress.1": min(subnet - {primary, *bindings()})}
        world.ec2.call("AssignPrivateIpAddresses", NetworkInterfaceId=node["network_interface_id"], **first)

    for edit, names in (
        ("adding an Elastic IP", ["mail", "public", "shop"]),
        ("removing the first Elastic IP", ["public", "shop"]),
        ("reusing its private addresses", ["api", "public", "shop"]),
    ):
        before = bindings()
        set_elastic_ips(terraform.module, *names)
        must(terraform, "apply", "-input=false", "-auto-approve")

        after = bindings()
        fewer, more = sorted([before, after], key=len)
        is_stable = len(after) == 2 * len(names) and fewer.items() < more.items()
        judged(f"{edit} rebinds no other", "" if is_stable else f"{before} became {after}")


def edit_security_group(terraform: Any) -> None:
    """Changes to the current example, with a different name and description for the clients' group."""
    shutil.copy(apply.REPOSITORY / "terraform/examples/minimal/main.tf", terraform.module)
    edit = {"resource": {"aws_security_group": {"clients": {"name_prefix": "shop-", "description": "HTTP and HTTPS"}}}}
    (terraform.module / "clients_override.tf.json").write_text(json.dumps(edit))

    plan = must(terraform, "plan", "-input=false")
    judged("editing the clients' security group replaces nothing", apply.disruptions(plan))


def retag(root: Path, value: str) -> None:
    (root / "tags_override.tf.json").write_text(json.dumps({"module": {"vipward": {"tags": {"test": value}}}}))


def prepare(commits: list[str]) -> str | None:
    for commit in commits:
        if subprocess.run(
            ["git", "cat-file", "-e", f"{commit}:terraform"], cwd=apply.REPOSITORY, capture_output=True, check=False
        ).returncode:
            return f"the git history lacks the commit {commit}"
    return apply.tests["prepare"]()


def main() -> int:
    commits = [word for word in sys.argv[1:] if word != "--prepare"] or COMMITS
    if reason := prepare(commits):
        print(reason)
        return 1
    if "--prepare" in sys.argv:
        return 0
    for commit in commits:
        print(f"== from {commit}")
        with apply.stand_in("minimal"), tempfile.TemporaryDirectory(prefix="vipward-upgrade-") as directory:
            terraform = apply.Terraform(directory)
            terraform.environment |= apply.AWS
            try:
                with terraform.attached():
                    upgrade(commit, terraform)
            except RuntimeError as error:
                judged("the run", str(error))
    counts = apply.tests["counts"]
    print(f"{counts['ok']} passed, {counts['FAILED']} failed, 0 skipped")
    return 1 if counts["FAILED"] else 0


if __name__ == "__main__":
    sys.exit(main())
