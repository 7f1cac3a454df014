"""The only AWS endpoint in the lab. It passes calls to LocalStack and adds what LocalStack lacks.

It checks the nodes' calls against their roles' policies and their conditions, serves instance metadata, quotas, Auto Scaling, Run Command and
Session Manager's API, limits the addresses of an interface and the instance types, and tells the `Cloud` about changes.
"""

import base64
import http.client
import http.server
import itertools
import json
import re
import urllib.parse
from collections.abc import Callable
from functools import partial
from ipaddress import ip_network
from typing import Any

import bindings
import cbor2
import iam
from cloud import REGION, Cloud
from harness import metadata
from machine import PORT, Instance, Machine
from network import AUTOMATIC, ELASTIC
from run_command import OPERATIONS, RunCommand
from scaling import AutoScaling

ACCOUNT = "000000000000"
MOVES = re.compile(
    "(Associate|Disassociate)Address|(Assign|Unassign)(PrivateIp|Ipv6)Addresses|(Create|Replace)Route|(Create|Delete)NetworkAclEntry"
)
# The defaults, plus the Elastic IP that main.py allocates.
QUOTAS = {"L-0263D0A3": 6, "L-F678F1CE": 5, "L-1216C47A": 32}
ADDRESSES_PER_INTERFACE = 4
# The burstable types that an account on the Free plan can launch.
FREE_PLAN = {"t3.micro", "t3.small", "t4g.micro", "t4g.small"}
AGENT_ACTIONS = {
    "ssm:UpdateInstanceInformation",
    *(f"ssmmessages:{verb}{kind}Channel" for verb in ("Create", "Open") for kind in ("Control", "Data")),
}
Response = tuple[int, list[tuple[str, str]], bytes]


class Gateway(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(("", PORT), Handler)
        self.cloud = cloud
        self.scaling = AutoScaling(cloud)
        self.run_command = RunCommand(cloud, self.is_agent_connected)
        # The actions that the AWS CLI has called.
        self.cli_actions: set[str] = set()
        self.denied_to_nodes: set[str] = set()
        self.sessions: set[str] = set()
        self.quotas = dict(QUOTAS)
        # Actions that the user of the acceptance run may not call.
        self.denied: set[str] = set()
        # Called with each action that LocalStack has carried out, before the caller gets the response.
        self.observer: Callable[[str], None] = lambda _: None
        # The same, except for the nodes' calls. A request to S3 is identified by its method.
        self.cli_observer: Callable[[str], None] = lambda _: None
        # Decides the response to each call that is not a node's, from its query and a function that carries it out.
        self.intercept: Callable[[dict[str, str], Callable[[], Response]], Response] | None = None
        # Whether responses show the private address of each Elastic IP. Terraform's tests expect LocalStack's own.
        self.shows_bindings = False
        # Instance profiles that EC2 does not know yet. Each is refused once.
        self.new_profiles: set[str] = set()
        self.numbers = itertools.cycle(range(10, 250))
        # A cache. To invalidate it, replace it, so that a read in progress stores its obsolete result in the old one.
        self.policies: dict[str, list[Any]] = {}

    def allows(self, role: str, action: str, arns: list[str], region: str = REGION) -> bool:
        policies = self.policies
        if role not in policies:
            policies[role] = self.cloud.policies(role)

        def context(arn: str, key: str) -> str | None:
            if key.startswith("aws:ResourceTag/"):
                return self.cloud.tags(arn.rpartition("/")[2]).get(key.partition("/")[2])
            owner = None if arn == "*" else ACCOUNT
            return {"aws:RequestedRegion": region, "aws:PrincipalAccount": ACCOUNT, "aws:ResourceAccount": owner}[key]

        return action not in self.denied_to_nodes and iam.allows(policies[role], action, arns, context)

    def permits(self, role: str, action: str, query: dict[str, str], region: str = REGION) -> bool:
        """The resources of each call are those of the Service Authorization Reference."""
        ids = {"elastic-ip": query.get("AllocationId"), "network-interface": query.get("NetworkInterfaceId")}
        if action == "ReplaceRoute":
            ids = {"route-table": query["RouteTableId"]}
        elif action == "AssociateAddress":
            instances = [machine.instance for machine in list(self.cloud.machines.values())]
            ids["instance"] = next((it.id for it in instances if it.interface == ids["network-interface"]), None)
        elif action == "DisassociateAddress":
            addresses = self.cloud.ec2.describe_addresses()["Addresses"]
            held = next((it for it in addresses if it.get("AssociationId") == query.get("AssociationId")), None)
            if not held:
                # EXEMPTION: A stale ID needs the action on any resource. Reason: How EC2 authorizes it is unknown.
                granted = json.dumps(self.cloud.policies(role))
                return f'"ec2:{action}"' in granted and f"ec2:{action}" not in self.denied_to_nodes
            ids = {"elastic-ip": held["AllocationId"], "network-interface": held["NetworkInterfaceId"]}

        arns = [f"arn:aws:ec2:{region}:{ACCOUNT}:{kind}/{name}" for kind, name in ids.items() if name]
        return self.allows(role, f"ec2:{action}", arns, region)

    def is_agent_connected(self, machine: Machine) -> bool:
        """The lab has no agent. A running machine counts as connected if its role grants the agent's actions."""
        role = machine.instance.role
        return bool(machine.is_on and role and all(self.allows(role, action, []) for action in AGENT_ACTIONS))

    def session_manager(self, operation: str, request: dict[str, str]) -> Response:
        if operation == "TerminateSession":
            self.sessions.remove(request["SessionId"])
            return 200, [], json.dumps(request).encode()
        connected = self.is_agent_connected(self.cloud.machines[request["Target"]])
        if operation == "GetConnectionStatus":
            return 200, [], json.dumps(request | {"Status": "connected" if connected else "notconnected"}).encode()
        if not connected:
            return 400, [], b'{"__type": "TargetNotConnected"}'
        self.sessions.add(session := f"alice-{request['Target']}")
        return 200, [], json.dumps({"SessionId": session}).encode()

    def handle_error(self, request: Any, client_address: Any) -> None:
        pass  # A caller has gone. `Handler.serve` records all other errors.


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Gateway

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        machine = self.server.cloud.machine_at(self.client_address[0])
        try:
            if self.path.startswith("/latest/"):
                status, headers, content = self.metadata(machine.instance) if machine else (404, [], b"")
            elif not machine and (intercept := self.server.intercept):
                status, headers, content = intercept(self.query(body), partial(self.api, None, body))
            else:
                status, headers, content = self.api(machine.instance if machine else None, body)
        except Exception as error:
            self.server.cloud.errors.append(f"{self.requestline}: {error!r}")
            raise
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("connection", "transfer-encoding") and (
                name.lower() != "content-length" or self.command == "HEAD"
            ):
                self.send_header(name, value)
        if self.command != "HEAD":
            self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = serve

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def metadata(self, instance: Instance) -> Response:
        cloud, interface = self.server.cloud, f"network/interfaces/macs/{instance.mac}"
        private = cloud.interfaces.get(instance.interface, instance.addresses)
        values = {
            "placement/region": REGION,
            "local-ipv4": instance.addresses[0],
            "network/interfaces/macs/": f"{instance.mac}/",
            f"{interface}/vpc-id": instance.vpc,
            f"{interface}/subnet-ipv4-cidr-block": instance.addresses[0].rpartition(".")[0] + ".0/24",
            f"{interface}/vpc-ipv4-cidr-blocks": "10.0.0.0/16",
        }
        if not instance.role:
            values["iam/security-credentials/"] = ""
        if instance.ipv6:
            values["instance-type"] = "t3.small"  # Only load balancers ask, for their limit of IPv6 addresses.
            values[f"{interface}/ipv6s"] = "\n".join(cloud.ipv6s.get(instance.interface, [instance.ipv6]))
            for name, length in (("subnet", 64), ("vpc", 56)):
                values[f"{interface}/{name}-ipv6-cidr-blocks"] = str(ip_network((instance.ipv6, length), strict=False))
        public = {bound: ip for ip, bound in cloud.elastic.items() if bound in private}
        mock = metadata.Instance(instance.id, instance.interface, instance.mac, private, public, values)
        value = mock.metadata(metadata.Request(self.client_address[0], self.command, self.path, b""))
        return 200 if value else 404, [("x-aws-ec2-metadata-token-ttl-seconds", "21600")], value or b""

    def query(self, body: bytes) -> dict[str, str]:
        is_form = "urlencoded" in self.headers.get("content-type", "")
        return dict(urllib.parse.parse_qsl(body.decode())) if is_form else {}

    def api(self, caller: Instance | None, body: bytes) -> Response:
        gateway, cloud = self.server, self.server.cloud
        operation = self.headers.get("x-amz-target", "").rpartition(".")[2]
        if self.headers.get("user-agent", "").startswith("aws-cli/"):
            gateway.cli_actions.add(operation or dict(urllib.parse.parse_qsl(body.decode())).get("Action", ""))
        if operation in OPERATIONS:
            return gateway.run_command.call(operation, json.loads(body))
        if caller and not self.may_access_data(caller.role or "", operation, body):
            return 403, [], b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
        if operation in ("GetConnectionStatus", "StartSession", "TerminateSession"):
            return gateway.session_manager(operation, json.loads(body))
        if operation == "GetServiceQuota":
            return 200, [], json.dumps({"Quota": {"Value": gateway.quotas[json.loads(body)["QuotaCode"]]}}).encode()
        query = self.query(body)
        action, ec2 = (
            query.get("Action", ""),
            re.search("([^/]*)/ec2/aws4_request", self.headers["authorization"] or ""),
        )
        if (caller and ec2 and not gateway.permits(caller.role or "", action, query, ec2[1])) or (
            not caller and action in gateway.denied
        ):
            # As in AWS, the message identifies the account and the caller.
            who = f"arn:aws:sts::{ACCOUNT}:assumed-role/{caller.role if caller else 'admin'}/alice@example.com"
            return error(
                403,
                "UnauthorizedOperation",
                f"You are not authorized to perform this operation. User: {who} is not authorized to perform: ec2:{action} in {ACCOUNT}",
            )
        if "/autoscaling/aws4_request" in self.headers.get("authorization", ""):
            return 200, [("content-type", "text/xml")], gateway.scaling.call(query)
        if (
            action == "RunInstances"
            and (query.get("InstanceType") or cloud.template(query["LaunchTemplate.LaunchTemplateId"])["InstanceType"])
            not in FREE_PLAN
        ):
            return error(
                400, "InvalidParameterCombination", "The specified instance type is not eligible for Free Tier."
            )
        if action == "SendDiagnosticInterrupt":  # To the network, a container without power looks like a hung kernel.
            cloud.later(cloud.power, partial(cloud.machines[query["InstanceId"]].stop, orderly=False))
            return 200, [], b"<SendDiagnosticInterruptResponse/>"
        if action == "AssociateIamInstanceProfile" and query["IamInstanceProfile.Name"] in gateway.new_profiles:
            gateway.new_profiles.remove(query["IamInstanceProfile.Name"])
            return error(400, "InvalidParameterValue", "Invalid IAM Instance Profile name")
        if action == "AllocateAddress":  # LocalStack's own choice is a loopback address.
            body += f"&Address={ELASTIC}.{next(gateway.numbers)}".encode()
        if action == "AssignPrivateIpAddresses" and is_over_limit(
            cloud.interfaces.get(query["NetworkInterfaceId"], []), query
        ):
            return error(400, "PrivateIpAddressLimitExceeded", "Number of private addresses will exceed limit.")
        if MOVES.fullmatch(action) and query.get("DryRun") != "true":
            with cloud.moving:
                status, headers, content = self.forward(body)
                if status == 200:
                    if action == "AssociateAddress":
                        cloud.bound[query["AllocationId"]] = query.get("PrivateIpAddress", "")
                        if gateway.shows_bindings:
                            bindings.displace_others(cloud, query["AllocationId"])
                    cloud.follow()
        else:
            status, headers, content = self.forward(body)
        if status == 200:
            self.carry_out(action, query, content)
            if self.path.endswith("/operation/PutMetricAlarm"):  # LocalStack ignores the tags of a new alarm.
                alarm = cbor2.loads(body)
                cloud.cloudwatch.tag_resource(
                    ResourceARN=f"arn:aws:cloudwatch:{REGION}:{ACCOUNT}:alarm:{alarm['AlarmName']}",
                    Tags=alarm.get("Tags", []),
                )
            gateway.observer(action)
            if not caller:
                gateway.cli_observer(action or operation or self.command)
            if gateway.shows_bindings:
                content = bindings.add_to_response(cloud, action, content)
        if action in ("DescribeInstances", "RunInstances"):
            content = content.replace(b">54.214.", f">{AUTOMATIC}.".encode())
        if cloud.stopping and action == "DescribeInstances":
            content = content.replace(b"<name>stopped</name>", b"<name>stopping</name>")
        return status, headers, content

    def may_access_data(self, role: str, operation: str, body: bytes) -> bool:
        """Checks a node's requests for parameters and S3 objects."""
        if operation == "GetParameters":
            arns = [f"arn:aws:ssm:{REGION}:{ACCOUNT}:parameter{name}" for name in json.loads(body)["Names"]]
            return self.server.allows(role, "ssm:GetParameters", arns)
        if "/s3/aws4_request" in self.headers.get("authorization", ""):
            path = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path).strip("/")
            action = "ListBucket" if "/" not in path else "PutObject" if self.command == "PUT" else "GetObject"
            return self.server.allows(role, f"s3:{action}", [f"arn:aws:s3:::{path}"])
        return True

    def carry_out(self, action: str, query: dict[str, str], response: bytes) -> None:
        cloud, instance = self.server.cloud, query.get("InstanceId.1", "")
        power = partial(cloud.later, cloud.power)
        if action in ("PutRolePolicy", "DeleteRolePolicy"):
            self.server.policies = {}
        elif action == "CreateInstanceProfile":
            self.server.new_profiles.add(query["InstanceProfileName"])
        elif action == "AssociateIamInstanceProfile" and query["InstanceId"] in cloud.machines:
            cloud.machines[query["InstanceId"]].instance.role = cloud.role_of(query["IamInstanceProfile.Name"])
        elif action == "ImportKeyPair":
            cloud.public_key = base64.b64decode(query["PublicKeyMaterial"]).decode()
        elif action == "RunInstances":
            launched = re.findall("<instanceId>(.+?)<", response.decode())[0]
            if template := query.get("LaunchTemplate.LaunchTemplateId"):
                cloud.tag_with_template(launched, template)
            power(partial(cloud.launch, launched, template))
        elif action == "TerminateInstances":
            cloud.delete_automatic_interfaces()
            power(partial(cloud.terminate, instance))
            self.server.scaling.replace(instance)
        if action in ("StopInstances", "RebootInstances"):
            cloud.stopping.add(instance)
            power(partial(cloud.stop, instance, orderly=query.get("SkipOsShutdown") != "true"))
        if action in ("StartInstances", "RebootInstances"):
            power(cloud.machines[instance].start)

    def forward(self, body: bytes) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", 4566, timeout=120)
        try:
            headers = {
                name: value
                for name, value in self.headers.items()
                if name.lower() not in ("content-length", "expect", "accept-encoding", "host")
            }
            connection.request(self.command, self.path, body, headers)
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()
        finally:
            connection.close()


def is_over_limit(addresses: list[str], query: dict[str, str]) -> bool:
    """An address outside the subnet, as the preflight sends, is refused for that reason instead."""
    wanted = query.get("PrivateIpAddress.1", "")
    return (
        len(addresses) >= ADDRESSES_PER_INTERFACE
        and wanted not in addresses
        and wanted.rpartition(".")[0] == addresses[0].rpartition(".")[0]
    )


def error(status: int, code: str, message: str) -> Response:
    body = f"<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors><RequestID>lab</RequestID></Response>"
    return status, [("content-type", "text/xml")], body.encode()
