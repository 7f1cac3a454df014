"""One `rollout --replace` deploys a setting to all nodes, and a new nginx configuration on new load balancers."""

import shutil
import sys

from ..cluster import BALANCERS
from ..context import Context
from ..outcome import NotRun, require
from ..traffic import fetch, measure
from .seamless import wait_armed

# The setting that `second_release` adds in root/cluster.tf.
NEW_SETTING = 'drain = "30s"'


def missing_prerequisite() -> str | None:
    if sys.version_info >= (3, 11) and shutil.which("aws"):
        return None
    return "it requires Python 3.11, and the AWS CLI on the PATH"


def run(context: Context) -> None:
    if reason := missing_prerequisite():
        raise NotRun(reason)

    before = context.cluster
    wait_armed(before)
    with measure(context.ssh.probe, before.vip) as traffic:
        context.root.apply(context.variables | {"layout": context.layout, "second_release": True})
        try:
            context.root.roll_out("--replace", "--files", "image")
        finally:
            context.read_outputs()

    cluster = context.cluster
    replaced = sorted(name for name in cluster.nodes if cluster.instance_id(name) != before.instance_id(name))
    context.observed |= {"replaced": replaced, **traffic.summary()}
    require(replaced == list(BALANCERS), f"expected two new load balancers, but the replaced nodes were {replaced}")
    traffic.require_none_refused()

    cluster.wait_healthy()
    require(fetch(context.ssh.probe, cluster.vip, "/release") == "second", "clients do not get the new site")
    for name in cluster.nodes:
        require(NEW_SETTING in cluster[name].run("cat /etc/vipward/vipward.toml"), f"{name} lacks the new setting")
