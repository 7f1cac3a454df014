"""The script that `vipward init` writes, with the real AWS CLI and without daemons."""

import contextlib
import json
import os
import subprocess
from collections import Counter

from account import ADDRESSES, INTERNET, PEER_IP, VIP, existing_account
from cloud import REGION, client
from harness.client import request
from harness.metadata import serving
from harness.network import delete_namespace, inside, ip, plug
from image import CACHE, run
from machine import GATEWAY
from waiting import demand, wait_until

NODES = f"--nodes {','.join(ADDRESSES.values())}"
SECONDARY = "10.0.1.20,10.0.2.20"
SWAP = ["AllocateAddress", "AssociateAddress", "DisassociateAddress", "AssociateAddress", "AssociateAddress"]
TRUST = '{"Version":"2012-10-17","Statement":[]}'


def vipward(lab, *arguments):
    program = lab.directory / "package/usr/bin/vipward"
    if not program.exists():
        run("dpkg-deb", "--extract", lab.package, lab.directory / "package")
    return subprocess.run([program, *arguments], env=os.environ, capture_output=True, text=True, check=True).stdout


def write_script(account, options):
    account.lab.count += 1
    directory = account.lab.directory / f"files {account.lab.count}"
    vipward(account.lab, "init", "--dir", directory, "--region", REGION, *options.split())
    run("shellcheck", directory / "prepare-aws.sh")
    return directory / "prepare-aws.sh"


def live_site_script(account, secondary=SECONDARY):
    return write_script(account, f"{NODES} --arbiter s3=votes --seamless --vip {account.allocation},{secondary}")


@contextlib.contextmanager
def serving_site(listen="0.0.0.0"):
    """A web server on lb-a's addresses."""
    plug(None, "site", "site", bridge="subnet1")
    ip("site", *(f"address add 10.0.1.{host}/24 dev eth0" for host in (10, 20)), "route add default via 10.0.1.1")
    try:
        with contextlib.ExitStack() as stack:
            with inside("site"):
                stack.enter_context(serving((listen, 80), lambda _: b"lb-a"))
            wait_until("the site serves", is_serving)
            yield
    finally:
        run("ip", "link", "delete", "site")
        delete_namespace("site")


def is_serving():
    with inside(INTERNET):
        return request(VIP).server


def ingress_rules(account):
    (group,) = account.ec2.describe_security_groups(GroupIds=[account.group])["SecurityGroups"]
    return {
        f"{rule['IpProtocol']}/{rule['FromPort']} {source['CidrIp']}"
        for rule in group["IpPermissions"]
        for source in rule["IpRanges"]
    }


def interface(account, name):
    found = account.ec2.describe_network_interfaces(NetworkInterfaceIds=[account.interfaces[name]])
    return found["NetworkInterfaces"][0]


def profile(account, name):
    found = account.ec2.describe_instances(InstanceIds=[account.instances[name]])["Reservations"][0]["Instances"][0]
    return found.get("IamInstanceProfile", {}).get("Arn", "").rpartition("/")[2]


def give_profile(account, role, *names):
    account.iam.create_role(RoleName=role, AssumeRolePolicyDocument=TRUST)
    account.iam.create_instance_profile(InstanceProfileName=f"{role}-profile")
    account.iam.add_role_to_instance_profile(InstanceProfileName=f"{role}-profile", RoleName=role)
    for name in names:
        account.ec2.associate_iam_instance_profile(
            InstanceId=account.instances[name], IamInstanceProfile={"Name": f"{role}-profile"}
        )


def require_swapped(account):
    public = account.public_ips()
    own = public.pop("10.0.1.10", None)
    demand(own and public == {"10.0.1.20": VIP, "10.0.2.10": PEER_IP}, f"lb-a has {own}, and the others {public}")

    addresses = account.ec2.describe_addresses()["Addresses"]
    tagged = [address["PublicIp"] for address in addresses if "vipward:own-address" in str(address.get("Tags"))]
    demand(tagged == [own], f"the script has allocated {tagged}")
    wait_until("the site serves", is_serving)
    return own


def require_no_change(account, script, *options, expected, **settings):
    output, changes = account.run_script(script, *options, **settings)
    demand(not changes, f"the script has called {changes}:\n{output}")
    demand(expected in " ".join(output.split()), f"the script did not print {expected!r}:\n{output}")


def require_complete(account, script):
    require_no_change(account, script, expected="AWS is prepared")


def the_script_prepares_a_live_site(lab):
    with existing_account(lab) as account, serving_site():
        script = live_site_script(account)
        require_no_change(account, script, "--dry-run", expected=f"Move {VIP} from 10.0.1.10 to 10.0.1.20")
        require_no_change(account, script, answers="\n", code=1, expected="declined")

        _, changes = account.run_script(script, answers="y\nn\n", code=1)
        demand(not set(SWAP) & set(changes), f"the swap was declined, but the script has called {changes}")
        rules = {f"{port} {address}/32" for port in ("tcp/7400", "udp/7601") for address in ADDRESSES.values()}
        demand(ingress_rules(account) == rules, f"the rules are {ingress_rules(account)}")
        demand("votes" in lab.resources(), "there is no bucket")

        policy = json.loads(script.with_name("iam-policy.json").read_text())
        demand(lab.cloud.policies("vipward-web") == [policy], "the role's policy is not iam-policy.json")
        for name in ADDRESSES:
            demand(profile(account, name) == "vipward-web", f"{name} has no role")
            tags = interface(account, name)["TagSet"]
            demand(tags == [{"Key": "vipward:cluster", "Value": "web"}], f"{name} has the tags {tags}")

        output, changes = account.run_script(script, answers="y\n")
        demand(changes == SWAP, f"the swap has called {changes}")
        demand(f"lb-a: {require_swapped(account)}" in output, f"lb-a's new address is missing:\n{output}")
        require_complete(account, script)


def the_script_resumes_after_each_change(lab):
    with existing_account(lab) as account, serving_site():
        script, changes = live_site_script(account), []
        while "AllocateAddress" not in changes:
            changes += account.interrupt_script(script, 1)
            demand(len(changes) < 30, f"the script makes no progress: {changes}")
        repeated = {action: count for action, count in Counter(changes).items() if count > 1}
        per_node = dict.fromkeys(["AssignPrivateIpAddresses", "CreateTags", "AssociateIamInstanceProfile"], 2)
        demand(repeated == per_node | {"AuthorizeSecurityGroupIngress": 4}, f"the script has called {changes}")

        for count in range(len(SWAP)):
            if count:
                account.associate(account.allocation, "lb-a")
                demand(account.interrupt_script(script, count) == SWAP[1 : count + 1], "the swap has different calls")
            wait_until("the site serves after the interruption", is_serving)
            account.run_script(script, "--yes")
            require_swapped(account)
        require_complete(account, script)


def the_script_does_not_swap_if_the_site_fails_on_the_secondary_address(lab):
    with existing_account(lab) as account, serving_site(listen="10.0.1.10"):
        output, _ = account.run_script(live_site_script(account), "--yes", code=1)
        demand("no connection on the secondary address" in output, output)
        demand(account.public_ips() == {"10.0.1.10": VIP, "10.0.2.10": PEER_IP}, str(account.public_ips()))


def the_script_does_not_swap_a_vip_that_has_moved(lab):
    def fail_over(changes, _):
        if changes[-1] == "DisassociateAddress":
            account.associate(account.allocation, "lb-b", "10.0.2.20")

    with existing_account(lab) as account, serving_site():
        script = live_site_script(account)
        output, _ = account.run_script(script, "--yes", code=1, on_change=fail_over)
        demand("has moved" in output, output)

        account.run_script(script, "--yes")
        public = account.public_ips()
        demand(public["10.0.2.20"] == VIP and "10.0.1.10" in public, f"the addresses are {public}")


def the_script_keeps_a_shared_role_and_admits_a_witness(lab):
    with existing_account(lab) as account:
        for name, address in (("second", "10.0.1.11"), ("witness", "10.0.3.10"), ("backend", "10.0.3.11")):
            account.launch(name, address)
        give_profile(account, "servers", "lb-a", "second", "backend")
        options = "--nodes 10.0.1.10,10.0.1.11 --witness 10.0.3.10 --vip secondary-ip=10.0.1.50"
        script = write_script(account, options)

        output = " ".join(account.run_script(script, "--yes")[0].split())
        demand(f"could move the VIPs: {account.instances['backend']}." in output, output)
        demand(output.count(account.instances["backend"]) == 2, f"the security group's note is missing: {output}")
        demand(profile(account, "lb-a") == "servers-profile" and not profile(account, "witness"), "a wrong profile")
        demand(ingress_rules(account) == {f"tcp/7400 10.0.{host}/32" for host in ("1.10", "1.11", "3.10")}, output)
        require_complete(account, script)

        # A cluster that has grown gets a second policy.
        account.run_script(write_script(account, f"{options} --vip {account.allocation}"), "--yes")
        names = account.iam.list_role_policies(RoleName="servers")["PolicyNames"]
        demand(names == ["vipward-web", "vipward-web+2"], f"the policies are {names}")


def routes(account, table):
    (found,) = account.ec2.describe_route_tables(RouteTableIds=[table])["RouteTables"]
    return {route["DestinationCidrBlock"] for route in found["Routes"] if route.get("NetworkInterfaceId")}


@contextlib.contextmanager
def dynamodb():
    """The moto that tests/arbiter/run installs. LocalStack's DynamoDB requires a download."""
    command = [CACHE / "moto/venv/bin/moto_server", "--host", GATEWAY, "--port", "5000"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as server:
        try:
            demand(any("Running on" in line for line in server.stderr), "moto did not start")
            yield f"http://{GATEWAY}:5000"
        finally:
            server.kill()


def the_script_creates_routes_and_asks_separately_for_return_routes(lab):
    with existing_account(lab) as account, dynamodb() as endpoint:
        table = account.ec2.create_route_table(VpcId=account.vpc)["RouteTable"]["RouteTableId"]
        arbiter = f"--arbiter dynamodb=votes --endpoint-url {endpoint}"
        lvs = f"--balancer lvs --real-servers 10.0.3.11 --route-tables {table} --client-subnets 10.0.9.0/24"
        script = write_script(account, f"{NODES} {arbiter} --vip route=192.168.255.1,{table} {lvs}")

        account.run_script(script, answers="y\nn\n", code=1)
        demand(routes(account, table) == {"192.168.255.1/32"}, f"the routes are {routes(account, table)}")
        demand(not any(interface(account, name)["SourceDestCheck"] for name in ADDRESSES), "a check is enabled")
        demand(any(rule.startswith("udp/") for rule in ingress_rules(account)), "the directors cannot synchronize")

        account.run_script(script, answers="y\n")
        demand(routes(account, table) == {"192.168.255.1/32", "0.0.0.0/0", "10.0.9.0/24"}, str(routes(account, table)))
        require_complete(account, script)


def the_script_names_a_missing_permission_and_continues_later(lab):
    with existing_account(lab) as account, serving_site():
        script = live_site_script(account)
        lab.gateway.denied = {"DescribeSecurityGroups"}
        require_no_change(account, script, "--yes", code=1, expected="ec2:DescribeSecurityGroups")

        for action in ("AuthorizeSecurityGroupIngress", "AllocateAddress", "DisassociateAddress"):
            lab.gateway.denied = {action}
            output, _ = account.run_script(script, "--yes", code=1)
            demand(f"ec2:{action}" in output and account.public_ips()["10.0.1.10"] == VIP, output)

        lab.gateway.denied = set()
        account.run_script(script, "--yes")
        require_swapped(account)


def the_script_stops_at_what_belongs_to_others(lab):
    with existing_account(lab) as account:
        ec2 = account.ec2
        account.launch("backend", "10.0.1.20")
        ec2.create_tags(Resources=[account.instances["lb-b"]], Tags=[{"Key": "vipward:cluster", "Value": "shop"}])
        ec2.assign_private_ip_addresses(
            NetworkInterfaceId=account.interfaces["lb-b"], PrivateIpAddresses=["10.0.2.31", "10.0.2.32", "10.0.2.33"]
        )
        client("s3", "us-east-1").create_bucket(Bucket="votes")
        table = ec2.create_route_table(VpcId=account.vpc)["RouteTable"]["RouteTableId"]
        ec2.create_route(
            RouteTableId=table,
            DestinationCidrBlock="192.168.255.1/32",
            NetworkInterfaceId=account.interfaces["backend"],
        )

        give_profile(account, "servers", "lb-a")
        foreign = {
            "Effect": "Allow",
            "Action": "ec2:AssociateAddress",
            "Resource": "arn:aws:ec2:*:*:elastic-ip/eipalloc-1",
        }
        document = json.dumps({"Version": "2012-10-17", "Statement": [foreign]})
        account.iam.put_role_policy(RoleName="servers", PolicyName="vipward-web", PolicyDocument=document)
        account.iam.create_role(RoleName="vipward-web", AssumeRolePolicyDocument=TRUST)

        vips = f"--vip {account.allocation},10.0.1.20,10.0.9.20 --vip route=192.168.255.1,{table}"
        output, changes = account.run_script(
            write_script(account, f"{NODES} --arbiter s3=votes {vips}"), "--yes", code=1
        )
        demand(not changes, f"the script has called {changes}")
        for obstacle in (
            "10.0.1.20 is in use",
            "10.0.9.20 is not a usable address",
            "lb-b's interface has no room",
            "vipward:cluster=shop",
            "is in us-east-1",
            "already has a route",
            "policy vipward-web for different VIPs",
            "was not created for this cluster",
        ):
            demand(obstacle in " ".join(output.split()), f"the script did not print {obstacle!r}:\n{output}")


# CI runs `the_script_prepares_a_live_site`.
RELEASE = [
    the_script_resumes_after_each_change,
    the_script_does_not_swap_if_the_site_fails_on_the_secondary_address,
    the_script_does_not_swap_a_vip_that_has_moved,
    the_script_keeps_a_shared_role_and_admits_a_witness,
    the_script_creates_routes_and_asks_separately_for_return_routes,
    the_script_names_a_missing_permission_and_continues_later,
    the_script_stops_at_what_belongs_to_others,
]
ALL = [the_script_prepares_a_live_site, *RELEASE]
