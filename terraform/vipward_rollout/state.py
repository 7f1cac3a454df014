"""Reads the cluster and the planned changes from the output of `terraform show -json`."""

import base64
import gzip
import hashlib
import json
import re
import tomllib
from collections.abc import Iterator

from . import node
from .model import Change, Cluster, Failure, Group, Json, Node


def find_cluster(state: Json, address: str | None) -> Cluster:
    """`address` selects a module if the state has several clusters."""
    found = cluster_modules(state)
    if not found:
        raise Failure("Terraform's state has no vipward cluster. Run this command in your root module, after an apply.")

    if address is None and len(found) == 1:
        (address,) = found
    if address not in found:
        raise Failure(f"select a cluster with --module. Terraform's state has: {', '.join(found)}")
    return read_cluster(found[address])


def instance_id(state: Json, cluster: Cluster, node_name: str) -> str | None:
    """The instance that Terraform has recorded for a node."""
    instances = resources(cluster_modules(state)[cluster.module], "aws_instance", "node")
    return instances.get(node_name, {}).get("id")


def cluster_modules(state: Json) -> dict[str, Json]:
    root = state.get("values", {}).get("root_module", {})
    return {module.get("address", ""): module for module in modules(root) if is_cluster(module)}


def modules(module: Json) -> Iterator[Json]:
    yield module
    for child in module.get("child_modules", []):
        yield from modules(child)


def resources(module: Json, kind: str, name: str) -> dict[str | int | None, Json]:
    """The attributes of a resource's instances, by index."""
    return {
        resource.get("index"): resource["values"]
        for resource in module.get("resources", [])
        if (resource["mode"], resource["type"], resource["name"]) == ("managed", kind, name)
    }


def configuration_parameter(module: Json) -> Json:
    return resources(module, "aws_ssm_parameter", "configuration").get(None, {})


def is_cluster(module: Json) -> bool:
    return bool(re.fullmatch("/vipward/.+/configuration", configuration_parameter(module).get("name", "")))


def read_cluster(module: Json) -> Cluster:
    parameter = configuration_parameter(module)
    wanted = json.loads(gzip.decompress(base64.b64decode(parameter["value"])))
    try:
        settings = tomllib.loads(wanted["configuration"])
    except tomllib.TOMLDecodeError as error:
        raise Failure(f"the module's output `configuration` is not valid TOML: {error}. Fix it, and apply.") from error

    templates = resources(module, "aws_launch_template", "node")
    self_healing = resources(module, "aws_autoscaling_group", "node")
    nodes = [
        Node(
            name=entry["name"],
            is_witness=entry["role"] == "witness",
            interface_id=entry["network_interface_id"],
            template_id=templates.get(entry["name"], {}).get("id"),
            template_version=templates.get(entry["name"], {}).get("latest_version"),
            is_self_healing=entry["name"] in self_healing,
        )
        for entry in settings["nodes"]
    ]
    groups = [
        Group(
            name=entry["name"],
            candidates=tuple(sorted(entry["priority"], key=entry["priority"].get, reverse=True)),
            has_probe="probe" in entry,
            preempts=entry["preempt"],
        )
        for entry in settings["groups"]
    ]

    packages = [wanted["package"]] if wanted["package"] else wanted.get("default_packages", {}).values()
    return Cluster(
        name=settings["cluster"],
        module=module.get("address", ""),
        region=parameter["arn"].split(":")[3],
        nodes={entry.name: entry for entry in nodes},
        groups=groups,
        configuration_sha256=hashlib.sha256(wanted["configuration"].encode()).hexdigest(),
        packages=[package["sha256"] for package in packages],
        layout=node.layout(settings),
        arbiter=node.arbiter(settings),
        pulls=settings.get("consistency", {}).get("repair") == "pull",
        key_parameter=resources(module, "aws_ssm_parameter", "key").get(0, {}).get("name"),
    )


def planned_changes(plan: Json) -> list[Change]:
    return [
        Change(
            address=entry["address"],
            module=entry.get("module_address", ""),
            type=entry["type"],
            actions=tuple(entry["change"]["actions"]),
            is_tainted=entry.get("action_reason") == "replace_because_tainted",
        )
        for entry in plan.get("resource_changes", [])
        if entry["mode"] == "managed" and entry["change"]["actions"] != ["no-op"]
    ]
