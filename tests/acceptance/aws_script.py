"""The script that `vipward init` writes, with the real AWS CLI and without daemons."""

import contextlib
import itertools
import json
import os
import re
import subprocess
from collections import Counter

from account import ADDRESSES, INTERNET, PEER_IP, VIP, existing_account
from cloud import REGION, client
from gateway import error
from harness.client import request
from harness.metadata import serving
from harness.network import delete_namespace, inside, ip, plug
from image import CACHE, run
from machine import GATEWAY
from waiting import demand, wait_until

NODES = f"--nodes {','.join(ADDRESSES.values())}"
SECONDARY = "10.0.1.20,10.0.2.20"
SWAP = ["AssociateAddress", "DisassociateAddress", "AssociateAddress", "AssociateAddress"]
ROLE = f"vipward-web-{REGION}"
TRUST = '{"Version":"2012-10-17","Statement":[]}'


def vipward(lab, *arguments):
    program = lab.directory / "package/usr/bin/vipward"
    if not program.exists():
        run("dpkg-deb", "--extract", lab.package, lab.directory / "package")
    return subprocess.run([program, *arguments], env=os.environ, capture_output=True, text=True, check=True).stdout


def write_script(account, options, region=REGION):
    account.lab.count += 1
    directory = account.lab.directory / f"files {account.lab.count}"
    vipward(account.lab, "init", "--dir", directory, "--region", region, *options.split())
    run("shellcheck", directory / "prepare-aws.sh")
    return directory / "prepare-aws.sh"


def live_site_script(account, secondary=SECONDARY):
    return write_script(account, f"{NODES} --arbiter s3=votes --seamless --vip {account.allocation},{secondary}")


@contextlib.contextmanager
def serving_site(account, pages=None, allow_list=None):
    """A web server on lb-a, with a page for each of its addresses. Its backend is on the internet."""

    pages = pages or {"0.0.0.0": "lb-a"}

    def respond(address):
        source = {private: public for public, private in account.lab.cloud.elastic.items()}.get("10.0.1.10")
        return pages[address].encode() if source and (allow_list is None or source in allow_list) else None

    plug(None, "site", "site", bridge="subnet1")
    ip("site", *(f"address add 10.0.1.{host}/24 dev eth0" for host in (10, 20)), "route add default via 10.0.1.1")
    try:
        with contextlib.ExitStack() as stack:
            with inside("site"):
                for address in pages:
                    stack.enter_context(serving((address, 80), lambda _, address=address: respond(address)))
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


def flat(text):
    return " ".join(text.split())


def require_no_change(account, script, *options, expected, **settings):
    output, changes = account.run_script(script, *options, **settings)
    demand(not changes, f"the script has called {changes}:\n{output}")
    demand(expected in flat(output), f"the script did not print {expected!r}:\n{output}")


def require_complete(account, script):
    require_no_change(account, script, expected="AWS is prepared")


def the_script_prepares_a_live_site(lab):
    with existing_account(lab) as account, serving_site(account):
        script = live_site_script(account)
        require_no_change(account, script, "--dry-run", expected=f"Move {VIP} from 10.0.1.10 to 10.0.1.20")
        require_no_change(account, script, answers="\n", code=1, expected="declined")

        _, changes = account.run_script(script, answers="y\nn\n", code=1)
        demand(not set(SWAP) & set(changes), f"the swap was declined, but the script has called {changes}")
        demand("AllocateAddress" in changes, "the main plan has not allocated lb-a's address")
        rules = {f"{port} {address}/32" for port in ("tcp/7400", "udp/7601") for address in ADDRESSES.values()}
        demand(ingress_rules(account) == rules, f"the rules are {ingress_rules(account)}")
        demand("votes" in lab.resources(), "there is no bucket")

        policy = json.loads(script.with_name("iam-policy.json").read_text())
        demand(lab.cloud.policies(ROLE) == [policy], "the role's policy is not iam-policy.json")
        for name in ADDRESSES:
            demand(profile(account, name) == ROLE, f"{name} has no role")
            tags = interface(account, name)["TagSet"]
            demand(tags == [{"Key": "vipward:cluster", "Value": "web"}], f"{name} has the tags {tags}")

        output, changes = account.run_script(script, answers="y\n")
        demand(changes == SWAP, f"the swap has called {changes}")
        own = require_swapped(account)
        demand(own in output.partition("[y/N]")[0], f"the question does not name lb-a's new address:\n{output}")
        demand(f"lb-a: {own}" in output and "AWS is prepared" in output, f"the conclusion is missing:\n{output}")
        require_complete(account, script)
        require_conditions_enforced(account)
        require_way_back(account, script, own)


def require_conditions_enforced(account):
    """The gateway lets the role take the VIP only from a tagged interface, and read only in its region."""
    gateway, (vip,) = account.lab.gateway, account.ec2.describe_addresses(PublicIps=[VIP])["Addresses"]
    tag = {"Resources": [vip["NetworkInterfaceId"]], "Tags": [{"Key": "vipward:cluster", "Value": "web"}]}
    for change, expected in ((account.ec2.delete_tags, False), (account.ec2.create_tags, True)):
        change(**tag)
        is_allowed = gateway.permits(ROLE, "DisassociateAddress", {"AssociationId": vip["AssociationId"]})
        demand(is_allowed == expected, f"after {change.__name__}, the permission is {is_allowed}")

    reads = [gateway.permits(ROLE, "DescribeAddresses", {}, region) for region in (REGION, "us-west-2")]
    demand(reads == [True, False], f"the permissions to read are {reads}")


def require_way_back(account, script, own):
    output, changes = account.run_script(script, "--undo", "lb-a", answers="y\n", is_fast=True)
    demand(changes == ["DisassociateAddress", "AssociateAddress"], f"--undo has called {changes}")
    demand(account.public_ips() == {"10.0.1.10": VIP, "10.0.2.10": PEER_IP}, str(account.public_ips()))
    for expected in (f"lb-a loses its public IP {own}.", "The S3 bucket votes.", "The private address 10.0.2.20"):
        demand(expected in flat(output), f"--undo did not print {expected!r}:\n{output}")

    account.run_commands("\n".join(re.findall("^  aws .*", output.partition("has not run them")[2], re.M)))
    left = {address["PublicIp"] for address in account.ec2.describe_addresses()["Addresses"]} & {own, VIP, PEER_IP}
    demand(
        left == {VIP, PEER_IP} and ROLE not in account.lab.resources(), f"the commands have left {left}, or the role"
    )
    demand(not any(interface(account, name)["TagSet"] for name in ADDRESSES), "the commands have left a tag")
    wait_until("the site serves", is_serving)


def the_script_reverses_a_swap_that_an_allow_list_breaks(lab):
    allow_list = {VIP}
    with existing_account(lab) as account, serving_site(account, allow_list=allow_list):
        script = live_site_script(account)
        output, _ = account.run_script(script, "--yes", code=1, is_fast=True)
        for expected in ("status 200 before the move, but status 404", "the site responds as before"):
            demand(expected in output and "AWS is prepared" not in output, output)
        demand(account.public_ips() == {"10.0.1.10": VIP, "10.0.2.10": PEER_IP}, str(account.public_ips()))
        demand(is_serving(), "the site is down")

        allow_list.add(re.search(r"will come from ([\d.]+\d)", flat(output))[1])
        account.run_script(script, "--yes", is_fast=True)
        own = require_swapped(account)

        allow_list.remove(VIP)
        output, _ = account.run_script(script, "--undo", "--yes", code=1, is_fast=True)
        demand("the site responds as before" in output and require_swapped(account) == own, output)


def the_script_resumes_after_each_change(lab):
    with existing_account(lab) as account, serving_site(account):
        script, changes = live_site_script(account), []
        while "AssociateAddress" not in changes:
            changes += account.interrupt_script(script, 1)
            demand(len(changes) < 30, f"the script makes no progress: {changes}")
        repeated = {action: count for action, count in Counter(changes).items() if count > 1}
        per_node = dict.fromkeys(["AssignPrivateIpAddresses", "CreateTags", "AssociateIamInstanceProfile"], 2)
        demand(repeated == per_node | {"AuthorizeSecurityGroupIngress": 4}, f"the script has called {changes}")

        for count in range(len(SWAP) + 1):
            if count:
                account.associate(account.allocation, "lb-a")
                account.wait_for_network()
                demand(account.interrupt_script(script, count) == SWAP[:count], "the swap has different calls")
            account.wait_for_network()
            account.run_script(script, "--yes", is_fast=True)
            require_swapped(account)
        require_complete(account, script)


def the_script_does_not_swap_if_the_site_fails_on_the_secondary_address(lab):
    cases = {
        "but no connection on lb-a's address 10.0.1.20": {"10.0.1.10": "lb-a"},
        "That is a different site": {"10.0.1.10": "shop", "10.0.1.20": "welcome"},
    }
    with existing_account(lab) as account:
        script = live_site_script(account)
        for expected, pages in cases.items():
            with serving_site(account, pages):
                output, _ = account.run_script(script, "--yes", code=1, is_fast=True)
            demand(expected in output and "`listen` or `bind` line" in output, output)
            demand(account.public_ips() == {"10.0.1.10": VIP, "10.0.2.10": PEER_IP}, str(account.public_ips()))


def the_script_swaps_a_site_whose_content_changes(lab):
    def publish(changes, _):
        pages["0.0.0.0"] += " more"

    pages = {"0.0.0.0": "news"}
    with existing_account(lab) as account, serving_site(account, pages):
        account.run_script(live_site_script(account), "--yes", on_change=publish, is_fast=True)
        require_swapped(account)


def the_script_refuses_the_swap_on_the_node(lab):
    with existing_account(lab) as account, serving_site(account):
        require_no_change(
            account, live_site_script(account), "--yes", code=1, on="site", expected="This machine is lb-a"
        )


def only_the_user_can_choose_a_swap_without_a_test(lab):
    with existing_account(lab) as account:
        script = live_site_script(account)
        require_no_change(account, script, "--dry-run", expected="admits only a CDN")

        output, changes = account.run_script(script, "--yes", code=1)
        demand("--yes does not make it" in output and not set(SWAP) & set(changes), output)

        output, _ = account.run_script(script, answers="y\n", is_fast=True)
        demand("WITHOUT A TEST" in output and "done: Test" not in output, output)
        demand(account.public_ips()["10.0.1.20"] == VIP, str(account.public_ips()))


def the_script_gives_each_node_a_way_to_the_api(lab):
    with existing_account(lab) as account:
        ec2 = account.ec2
        account.associate(account.allocation, "lb-b")
        account.disassociate(account.allocation)
        account.launch("private", "10.0.3.10")
        table = ec2.create_route_table(VpcId=account.vpc)["RouteTable"]["RouteTableId"]
        association = ec2.associate_route_table(RouteTableId=table, SubnetId=account.subnets["3"])["AssociationId"]
        ec2.create_route(
            RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", NetworkInterfaceId=account.interfaces["lb-a"]
        )
        script = write_script(account, f"{NODES},10.0.3.10 --vip {account.allocation},{SECONDARY},10.0.3.20")

        service = {"ServiceName": f"com.amazonaws.{REGION}.ec2", "VpcEndpointType": "Interface"}
        endpoint = ec2.create_vpc_endpoint(VpcId=account.vpc, PrivateDnsEnabled=True, **service)["VpcEndpoint"]
        output = flat(account.run_script(script, "--dry-run")[0])
        demand(f"through the endpoint {endpoint['VpcEndpointId']}" in output and "Allocate" not in output, output)
        ec2.delete_vpc_endpoints(VpcEndpointIds=[endpoint["VpcEndpointId"]])

        output = flat(account.run_script(script, "--yes")[0])
        demand(set(account.public_ips()) == set(ADDRESSES.values()), f"the public IPs are {account.public_ips()}")
        demand(f"Untested: the way from lb-c to the EC2 API, through {account.interfaces['lb-a']}" in output, output)

        output, _ = account.run_script(write_script(account, f"{NODES},10.0.3.10 --vip {account.allocation}"), code=1)
        demand("displaces the public IP of lb-a" in flat(output) and "AWS is prepared" not in output, output)
        ec2.disassociate_route_table(AssociationId=association)


@contextlib.contextmanager
def intercepting(lab, intercept):
    lab.gateway.intercept = intercept
    try:
        yield
    finally:
        lab.gateway.intercept = None


def the_script_replaces_an_automatic_public_ip(lab):
    def allow_one_address(query, perform):
        if query.get("Action") == "AllocateAddress" and next(allocations) > 0:
            return error(400, "AddressLimitExceeded", "The maximum number of addresses has been reached.")
        return perform()

    automatic, allocations = "192.0.2.77", itertools.count()
    with existing_account(lab) as account, serving_site(account):
        account.give_automatic_ip("lb-b", automatic)
        script = live_site_script(account)

        # The swap gets the last address.
        with intercepting(lab, allow_one_address):
            output = flat(account.run_script(script, "--yes", is_fast=True)[0])
        for expected in ("quota of Elastic IPs is exhausted", f"lb-b: {automatic}", "AWS is prepared"):
            demand(expected in output and "done: Allocate an Elastic IP for lb-b" not in output, output)
        demand(account.public_ips()["10.0.1.20"] == VIP, str(account.public_ips()))

        output, changes = account.run_script(script, answers="y\nn\n")
        demand(changes == ["AllocateAddress"] and f"lb-b: {automatic}" in output, f"{changes}:\n{output}")
        own = re.search(r"will come from ([\d.]+\d)", flat(output))[1]

        output, changes = account.run_script(script, answers="y\n")
        demand(changes == ["AssociateAddress"] and "does not need" not in flat(output), f"{changes}:\n{output}")
        demand(account.public_ips()["10.0.2.10"] == own and f"lb-b: {own}" in output, output)
        require_complete(account, script)

        output, _ = account.run_script(script, "--undo", "lb-a", "--yes", is_fast=True)
        demand(f"release-address --allocation-id {account.allocation_of(own)}" in output, output)


def the_script_does_not_replace_the_public_ip_of_its_own_machine(lab):
    with existing_account(lab) as account, serving_site(account):
        account.give_automatic_ip("lb-a", "192.0.2.77")
        account.allocation = account.ec2.allocate_address(Domain="vpc")["AllocationId"]
        script = live_site_script(account)

        require_no_change(account, script, "--dry-run", expected="Replace lb-a's automatic public IP")
        output = flat(account.run_script(script, "--dry-run", on="site")[0])
        demand("This machine is lb-a, so it keeps" in output and "Allocate" not in output, output)


def the_script_needs_neither_a_service_name_nor_the_regions_instances(lab):
    def degrade(query, perform):
        if query.get("Action") == "DescribeVpcEndpoints":
            item = "<vpcEndpointType>Resource</vpcEndpointType><privateDnsEnabled>true</privateDnsEnabled>"
            endpoints = f"<vpcEndpointSet><item>{item}</item></vpcEndpointSet>"
            return 200, [], f"<DescribeVpcEndpointsResponse>{endpoints}</DescribeVpcEndpointsResponse>".encode()
        if query.get("Action") == "DescribeInstances" and "InstanceId.1" not in query:
            return error(400, "Unavailable", "A zone does not respond.")
        return perform()

    with existing_account(lab) as account:
        account.launch("second", "10.0.1.11")
        script = write_script(account, "--nodes 10.0.1.10,10.0.1.11 --arbiter s3=votes --vip secondary-ip=10.0.1.50")
        with intercepting(lab, degrade):
            output = flat(account.run_script(script, "--yes")[0])
            demand("has not listed the region's instances" in output and "AWS is prepared" in output, output)

            # Unlisted instances may have the role.
            output, _ = account.run_script(script, "--undo")
            demand("aws iam" not in output and f"The role {ROLE}," in flat(output), output)


def the_script_detects_a_change_that_aws_has_ignored(lab):
    def ignore_tags(query, perform):
        return (200, [], b"<CreateTagsResponse/>") if query.get("Action") == "CreateTags" else perform()

    with existing_account(lab) as account:
        account.launch("second", "10.0.1.11")
        script = write_script(account, "--nodes 10.0.1.10,10.0.1.11 --arbiter s3=votes --vip secondary-ip=10.0.1.50")
        with intercepting(lab, ignore_tags):
            output, _ = account.run_script(script, "--yes", code=1, is_fast=True)
        demand("does not show these changes:\n- Tag lb-a" in output and "AWS is prepared" not in output, output)


def a_policy_for_a_different_region_does_not_count(lab):
    with existing_account(lab) as account:
        account.launch("second", "10.0.1.11")
        give_profile(account, "servers", "lb-a", "second")
        options = "--nodes 10.0.1.10,10.0.1.11 --witness 10.0.3.10 --vip secondary-ip=10.0.1.50"
        other = write_script(account, options, "us-west-2").with_name("iam-policy.json").read_text()
        account.iam.put_role_policy(RoleName="servers", PolicyName="vipward-web", PolicyDocument=other)

        # This case also runs version 1 of the AWS CLI.
        account.cli_version = 1
        account.run_script(write_script(account, options), "--yes")
        query = {"NetworkInterfaceId": account.interfaces["second"]}
        demand(lab.gateway.permits("servers", "AssignPrivateIpAddresses", query), "the node cannot claim its VIP")


def the_script_does_not_take_the_vip_from_a_new_master(lab):
    with existing_account(lab) as account, serving_site(account):
        script = live_site_script(account)
        for moment in (SWAP[:2], SWAP[:3]):

            def fail_over(changes, _, moment=moment):
                if changes[-len(moment) :] == moment:
                    account.associate(account.allocation, "lb-b", "10.0.2.20")

            account.associate(account.allocation, "lb-a")
            account.wait_for_network()
            output, _ = account.run_script(script, "--yes", code=1, on_change=fail_over, is_fast=True)
            demand("has moved" in output and account.public_ips()["10.0.2.20"] == VIP, output)

            account.run_script(script, "--yes")
            public = account.public_ips()
            demand(public["10.0.2.20"] == VIP and "10.0.1.10" in public, f"the addresses are {public}")


def a_late_answer_does_not_disturb_a_finished_swap(lab):
    def swap():
        account.associate(account.allocation, "lb-a", "10.0.1.20")
        account.associate(own, "lb-a")
        account.wait_for_network()

    def undo():
        account.disassociate(own)
        account.associate(account.allocation, "lb-a")
        account.wait_for_network()

    with existing_account(lab) as account, serving_site(account):
        script = live_site_script(account)
        output, _ = account.run_script(script, answers="y\nn\n", code=1)
        own = account.allocation_of(re.search(r"will come from ([\d.]+\d)", flat(output))[1])
        late = {"answers": "y\n", "code": 1, "expected": "has moved meanwhile", "is_fast": True}

        require_no_change(account, script, on_question=swap, **late)
        require_swapped(account)
        require_no_change(account, script, "--undo", on_question=undo, **late)
        demand(account.public_ips() == {"10.0.1.10": VIP, "10.0.2.10": PEER_IP}, str(account.public_ips()))


def the_undoing_restores_a_free_vip_and_spares_a_role_in_use(lab):
    def require_role_spared():
        output, _ = account.run_script(script, "--undo", "lb-a")
        demand("aws iam" not in output and f"The role {ROLE}," in flat(output), output)

    with existing_account(lab) as account:
        iam, script = account.iam, live_site_script(account)
        account.run_script(script, "--yes", code=1)
        account.disassociate(account.allocation)
        output, _ = account.run_script(script, "--undo", "lb-a", code=1)
        account.run_commands(re.search("^  aws .*", output, re.M)[0])
        demand(account.public_ips()["10.0.1.10"] == VIP, str(account.public_ips()))

        document = script.with_name("iam-policy.json").read_text()
        iam.put_role_policy(RoleName=ROLE, PolicyName="backups", PolicyDocument=document)
        require_role_spared()
        iam.delete_role_policy(RoleName=ROLE, PolicyName="backups")

        iam.create_instance_profile(InstanceProfileName="servers")
        iam.add_role_to_instance_profile(InstanceProfileName="servers", RoleName=ROLE)
        require_role_spared()


def the_script_keeps_a_shared_role_and_admits_a_witness(lab):
    with existing_account(lab) as account:
        for name, address in (("second", "10.0.1.11"), ("witness", "10.0.3.10"), ("backend", "10.0.3.11")):
            account.launch(name, address)
        give_profile(account, "servers", "lb-a", "second", "backend")
        options = "--nodes 10.0.1.10,10.0.1.11 --witness 10.0.3.10 --vip secondary-ip=10.0.1.50 --no-seamless"
        script = write_script(account, options)

        output = flat(account.run_script(script, "--yes")[0])
        demand(f"the VIPs and any arbiter: {account.instances['backend']}." in output, output)
        demand(output.count(account.instances["backend"]) == 2, f"the security group's note is missing: {output}")
        demand(profile(account, "lb-a") == "servers-profile" and not profile(account, "witness"), "a wrong profile")
        demand(ingress_rules(account) == {f"tcp/7400 10.0.{host}/32" for host in ("1.10", "1.11", "3.10")}, output)
        require_complete(account, script)

        # A cluster that has grown gets a second policy.
        allocation = account.ec2.allocate_address(Address="198.51.100.3", Domain="vpc")["AllocationId"]
        account.run_script(write_script(account, f"{options} --vip {allocation},10.0.1.20,10.0.1.21"), "--yes")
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
    with existing_account(lab) as account, serving_site(account):
        script = live_site_script(account)
        lab.gateway.denied = {"DescribeSecurityGroups"}
        require_no_change(account, script, "--yes", code=1, expected="ec2:DescribeSecurityGroups")

        for action in ("AllocateAddress", "AuthorizeSecurityGroupIngress", "DisassociateAddress"):
            lab.gateway.denied = {action}
            output, _ = account.run_script(script, "--yes", code=1, is_fast=True)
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
        account.iam.create_role(RoleName=ROLE, AssumeRolePolicyDocument=TRUST)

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
            "write the script again",
        ):
            demand(obstacle in flat(output), f"the script did not print {obstacle!r}:\n{output}")


# CI runs `the_script_prepares_a_live_site` and `the_script_reverses_a_swap_that_an_allow_list_breaks`.
RELEASE = [
    the_script_resumes_after_each_change,
    the_script_does_not_swap_if_the_site_fails_on_the_secondary_address,
    the_script_swaps_a_site_whose_content_changes,
    the_script_refuses_the_swap_on_the_node,
    only_the_user_can_choose_a_swap_without_a_test,
    the_script_gives_each_node_a_way_to_the_api,
    the_script_replaces_an_automatic_public_ip,
    the_script_does_not_replace_the_public_ip_of_its_own_machine,
    the_script_needs_neither_a_service_name_nor_the_regions_instances,
    the_script_detects_a_change_that_aws_has_ignored,
    a_policy_for_a_different_region_does_not_count,
    a_late_answer_does_not_disturb_a_finished_swap,
    the_undoing_restores_a_free_vip_and_spares_a_role_in_use,
    the_script_does_not_take_the_vip_from_a_new_master,
    the_script_keeps_a_shared_role_and_admits_a_witness,
    the_script_creates_routes_and_asks_separately_for_return_routes,
    the_script_names_a_missing_permission_and_continues_later,
    the_script_stops_at_what_belongs_to_others,
]
ALL = [the_script_prepares_a_live_site, the_script_reverses_a_swap_that_an_allow_list_breaks, *RELEASE]
