"""The only EC2 endpoint that the nodes know: it records every request, harms some, and passes the others to LocalStack unchanged.

    gateway.py        runs in the namespace `api`, asked by `helper.Helper`

Calls that change something are passed on one at a time, and the data plane (`fabric.py`) follows before they are answered, unless
the profile (`cloud_profile.py`) delays it.
"""
import asyncio
import json
import os
import socket
import sys
import traceback
import urllib.parse
from pathlib import Path

import ec2_query
import gateway_faults
import http1
from alibaba_gateway import AlibabaGateway
from cloud_profile import Profile
from ec2_query import Query
from fabric import Fabric
from helper import serve_orders
from records import Lines, now
from topology import API, BUCKET, MEMBERS, OVERLAY, SUBNET_IPV6, SUCCESSORS, ZONES, link_address
from vpc import Vpc

PORT = 4566
LOCALSTACK = ("127.0.0.1", PORT)
NODES = {link_address(node, 0): node for node in (*MEMBERS, *SUCCESSORS)}
IDLE_SECONDS = 20  # LocalStack closes connections that are idle for longer.
OPERATOR = "operator"


class Upstream:
    """Kept-alive connections to LocalStack."""

    def __init__(self):
        self.idle = []

    async def ask(self, raw):
        """One exchange, over a connection that is known to be good."""
        while self.idle:
            reader, writer, since = self.idle.pop()
            if now() - since < IDLE_SECONDS and not reader.at_eof():
                break
            writer.close()
        else:
            reader, writer = await asyncio.open_connection(*LOCALSTACK, limit=http1.LONGEST_HEAD)
            writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        writer.write(raw)
        message = await http1.read_message(reader)
        if message is None:
            writer.close()
            raise ConnectionError("LocalStack closed the connection without an answer")
        if message.closes:
            writer.close()
        else:
            self.idle.append((reader, writer, now()))
        return message


class Gateway:
    """Records and faults."""

    def __init__(self, metadata_file):
        self.metadata_file = Path(metadata_file)
        self.fabric = Fabric()
        self.alibaba = None
        self.upstream = Upstream()
        self.faults = gateway_faults.Faults()
        self.profile = Profile()
        self.changes_made = self.changes_routed = 0
        self.routed_at: dict[str, float] = {}  # By request ID, for changes with a lag.
        self.vpc = Vpc({})
        self.one_at_a_time = asyncio.Lock()
        self.handlers = set()
        self.calls = []
        self.holders = None
        self.holder = {}
        self.mine = set()
        self.launch = {}
        self.first = None
        self.own_seconds = []
        self.tasks = set()
        self.troubles = []
        self.reads = {}  # For stale reads: a read's key to its request, and the answers with their times.

    # --- a request ------------------------------------------------------------------------------

    async def serve(self, reader, writer):
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Once the caller has disconnected, asyncio keeps no reference to this task, but its request must still land.
        task = asyncio.current_task()
        self.handlers.add(task)
        task.add_done_callback(self.handlers.discard)
        peer = writer.get_extra_info("peername")[0]
        node = NODES.get(peer, peer)
        try:
            await asyncio.sleep(self.profile.connect_latency)
            while request := await http1.read_message(reader):
                raw = await self.answer(node, request, reader)
                if raw is None:
                    break
                writer.write(raw)
                await writer.drain()
        except (ConnectionError, asyncio.IncompleteReadError):
            pass
        except Exception:  # noqa: BLE001  A fault of the lab's own must not look like one of the cloud's.
            self.troubles.append(traceback.format_exc())
            traceback.print_exc()
        finally:
            writer.close()

    async def answer(self, node, request, reader):
        """The bytes to answer with; None when the caller gets no answer, as soon as it is gone."""
        arrived = now()
        query = Query(request)
        call = self.record(arrived, node, query)
        latency, fault = self.faults.met(node, query, call["address"])
        call["fault"] = fault["kind"] if fault else "latency" if latency else None
        if query.mutates:
            latency += self.profile.write_latency
        if latency:
            recording = self.holders
            await asyncio.sleep(latency)
            if self.holders is not recording:  # Its scenario has ended, and it must not land in the next one.
                return None
        kind = fault["kind"] if fault else None
        if kind in ("5xx", "throttled", "denied"):
            raw, call["status"], call["code"], call["request_id"] = gateway_faults.refusal(fault)
        elif kind in ("late", "lost"):
            self.later(fault.get("seconds", 0), self.pass_on(request, query, call))
            raw = None
        elif kind == "black-hole":
            raw = None
        elif kind == "stale":
            raw = await self.stale(request, query, call, fault["seconds"])
        elif self.profile.stale_reads and query.describes:
            raw = await self.stale(request, query, call, self.profile.stale_reads)
        else:
            raw = await self.pass_on(request, query, call)
        if raw is None:
            await reader.read(1)
            return None
        if delay := {"GetObject": self.profile.storage_read, "PutObject": self.profile.storage_write}.get(query.operation):
            await asyncio.sleep(arrived + delay - now())
        call["answered"] = now()
        if not latency and call["landed"]:
            self.own_seconds.append(call["answered"] - arrived - call.pop("at_localstack"))
        return raw

    def record(self, arrived, node, query):
        association = query.get("AssociationId")
        listed = query.listed("AllocationId") or query.listed("PrivateIpAddress") or query.listed("Ipv6Addresses")
        route = f"{query.get('RouteTableId')}_{query.destination}" if query.get("RouteTableId") else None
        address = query.object or query.get("AllocationId") or self.vpc.associations.get(association) or (listed[0] if listed else route)
        call = {
            "arrived": arrived, "due": None, "passed": None, "landed": None, "answered": None, "node": node, "operation": query.operation,
            "dry_run": query.dry_run, "address": address, "to": query.get("NetworkInterfaceId"),
            "reassociate": first(query.flag("AllowReassociation"), query.flag("AllowReassignment")), "association": association,
            "status": None, "code": None, "request_id": None, "fault": None, "vote": query.vote,
        }  # fmt: skip
        self.calls.append(call)
        return call

    async def pass_on(self, request, query, call):
        """To LocalStack and back; the data plane follows a change before the answer leaves."""
        call["due"] = now()
        if not query.may_change:
            call["passed"] = now()
            answer = await self.upstream.ask(request.raw)
            call["at_localstack"] = now() - call["passed"]
        else:
            async with self.one_at_a_time:
                await self.before_a_change()
                call["passed"] = now()
                answer = await self.upstream.ask(request.raw)
                call["at_localstack"] = now() - call["passed"]
                if answer.status == 200:
                    await self.changed(query, answer, call)
        call["landed"] = now()
        call["status"], call["request_id"] = answer.status, ec2_query.request_id(answer)
        if answer.status != 200:
            call["code"] = ec2_query.text_of(answer.body, "Code")
        elif query.operation == "AssociateAddress":
            call["association"] = ec2_query.text_of(answer.body, "associationId")
        elif query.describes:
            self.reads.setdefault(query.key, (request, []))[1].append((call["passed"], answer))
            del self.reads[query.key][1][:-50]
        return answer.raw

    async def changed(self, query, answer, call):
        followed = self.vpc.follow(query, lambda tag: ec2_query.text_of(answer.body, tag))
        if not followed:
            await self.read_truth()
        overhead = now() - call["due"] if self.profile.exact else 0
        self.show(call["node"], ec2_query.request_id(answer), max(self.profile.traffic_lag - overhead, 0))
        self.later(0, self.verify())

    def show(self, by, request_id, lag=0):
        """Makes the record and the metadata follow the VPC now, and the fabric after `lag` seconds."""
        self.changes_made += 1
        change = (self.changes_made, self.vpc.elastic_routes(), self.vpc.secondary_routes() | self.vpc.overlay_routes())
        if lag:
            # The routes change at the start of a gap, so that a busy gateway cannot extend the gap.
            self.later(max(lag - self.profile.traffic_gap, 0), self.route_later(request_id, *change))
        else:
            self.route_packets(*change)
        at, holder = now(), self.vpc.holders()
        for address in sorted(self.holder.keys() | holder.keys()):
            if self.holder.get(address) != holder.get(address) and self.holders:
                self.holders.write(at=at, address=address, holder=holder.get(address), by=by, request_id=request_id, lag=lag)
        self.holder = holder
        self.later(0, self.write_metadata())

    def route_packets(self, number: int, elastic: dict[str, str], routes: dict[str, str]) -> None:
        """Applies a change to the fabric, unless a later one with a shorter lag has overtaken it."""
        if number > self.changes_routed:
            self.changes_routed = number
            if self.profile.traffic_gap:
                self.fabric.drop_moving(elastic, routes, self.profile.traffic_gap)
            self.fabric.show(elastic, routes)

    async def route_later(self, request_id: str, number: int, elastic: dict[str, str], routes: dict[str, str]) -> None:
        """Also records when the change was applied, because a busy gateway applies it later than planned."""
        self.route_packets(number, elastic, routes)
        self.routed_at[request_id] = now()

    async def write_metadata(self):
        part = self.metadata_file.with_suffix(".part")
        part.write_text(json.dumps(self.vpc.metadata()), encoding="utf-8")
        os.replace(part, self.metadata_file)

    # --- what LocalStack says ------------------------------------------------------------------

    async def operator(self, action, **parameters):
        """A call of the lab's own, not recorded."""
        return await self.upstream.ask(operator_request(action, parameters).raw)

    async def read_truth(self):
        """True if it is what was followed."""
        asked = ("DescribeAddresses", "DescribeNetworkInterfaces", "DescribeRouteTables")
        return self.vpc.read(*[(await self.operator(action)).body for action in asked])

    async def verify(self):
        async with self.one_at_a_time:
            before = self.vpc.snapshot()
            if not await self.read_truth():
                self.troubles.append(f"LocalStack shows {self.vpc.snapshot()}, followed was {before}")
                self.show("nobody", None)
            if self.reads_are_stale():
                await self.remember_reads()

    # --- stale reads ---------------------------------------------------------------------------

    def reads_are_stale(self) -> bool:
        return self.profile.stale_reads > 0 or self.faults.staleness() is not None

    async def before_a_change(self):
        """What was read so far is of yesterday: kept for stale reads, else forgotten."""
        if self.reads_are_stale():
            await self.remember_reads()
        else:
            for _, answers in self.reads.values():
                answers.clear()

    async def remember_reads(self):
        """Asks every known read again, so that there is an answer of this time to replay later."""
        for request, answers in list(self.reads.values()):
            at = now()
            answers.append((at, await self.upstream.ask(request.raw)))
            del answers[:-50]

    async def stale(self, request, query, call, seconds):
        """The state of so long ago, but not of before the last change before this fault: between two changes the last answer will do."""
        asked_of = now() - seconds
        known = self.reads.get(query.key, (None, []))[1]
        then = [answer for at, answer in known if at <= asked_of] or [answer for _, answer in known[:1]]
        if not then:
            return await self.pass_on(request, query, call)
        call["due"] = call["passed"] = call["landed"] = now()
        call["at_localstack"] = 0
        raw, call["request_id"] = ec2_query.with_new_id(then[-1])
        call["status"] = then[-1].status
        return raw

    # --- orders --------------------------------------------------------------------------------

    def later(self, seconds, work):
        task = asyncio.create_task(after(seconds, work))
        self.tasks.add(task)
        task.add_done_callback(self.finished)

    def finished(self, task):
        self.tasks.discard(task)
        if not task.cancelled() and task.exception():
            self.troubles.append(repr(task.exception()))

    async def carry_out(self, order, fields):
        return await getattr(self, f"order_{order}")(**fields)

    async def order_begin(self, directory, names):
        """A new scenario: nothing recorded, no faults; the state of now comes first."""
        await self.order_end()
        self.vpc.names = names
        self.calls, self.troubles, self.own_seconds, self.reads = [], [], [], {}
        self.faults.rules.clear()
        self.directory = Path(directory)
        self.holders = Lines(self.directory / "holders.jsonl")
        self.holder = {}
        async with self.one_at_a_time:
            await self.read_truth()
            self.show("start", None)
        for address, holder in sorted(self.vpc.holders().items()):
            if holder is None:
                self.holders.write(at=now(), address=address, holder=None, by="start", request_id=None)

    async def order_end(self):
        """Writes the record; what is still to land does not."""
        for task in self.tasks:
            task.cancel()
        self.profile = Profile()
        if self.holders:
            lines = Lines(self.directory / "cloud.jsonl")
            for call in self.calls:
                call.pop("at_localstack", None)
                lines.write(**call, routed=self.routed_at.pop(call["request_id"], None))
            lines.close()
            self.holders.close()
            self.holders = None
        own = sorted(self.own_seconds)
        shares = {"median": own[len(own) // 2], "p99": own[len(own) * 99 // 100], "max": own[-1]} if own else {}
        return {"troubles": self.troubles, "own_ms": {name: round(seconds * 1000, 2) for name, seconds in shares.items()}}

    async def order_resources(self, image, private, public):
        """What the lab needs, made once."""
        vpc = await self.made("vpcId", "CreateVpc", CidrBlock="10.0.0.0/16", AmazonProvidedIpv6CidrBlock="true")
        # LocalStack draws the VPC's IPv6 block at random, and accepts any block for the subnet.
        subnet = await self.made("subnetId", "CreateSubnet", VpcId=vpc, CidrBlock="10.0.1.0/24", Ipv6CidrBlock=SUBNET_IPV6)
        self.launch = {"ImageId": image, "InstanceType": "t3.micro", "MinCount": 1, "MaxCount": 1, "SubnetId": subnet}
        nodes = {name: await self.order_instance(address) for name, address in private.items()}
        allocations = [await self.made("allocationId", "AllocateAddress", Domain="vpc", Address=address) for address in public]
        answer = await self.upstream.ask(bucket_request().raw)
        if answer.status != 200:
            raise RuntimeError(f"CreateBucket: {answer.body.decode()}")
        self.vpc.zones = [await self.made("routeTableId", "CreateRouteTable", VpcId=vpc) for _ in ZONES]
        self.first = nodes["lb-a"]["interface"]
        for table in self.vpc.zones:
            await self.route("CreateRoute", table)
        return {"nodes": nodes, "allocations": allocations, "route_tables": self.vpc.zones}

    async def order_instance(self, private):
        """One more instance, at that address: its ids."""
        answer = await self.operator("RunInstances", PrivateIpAddress=private, **self.launch)
        tags = {"instance": "instanceId", "interface": "networkInterfaceId", "mac": "macAddress"}
        ids = {key: ec2_query.text_of(answer.body, tag) for key, tag in tags.items()}
        if None in ids.values():
            raise RuntimeError(f"RunInstances: {answer.body.decode()}")
        await self.operator("ModifyNetworkInterfaceAttribute", **{"NetworkInterfaceId": ids["interface"], "SourceDestCheck.Value": "false"})
        self.mine.add(ids["interface"])
        return ids

    async def route(self, action, table):
        """Lets the overlay address lead to the first balancer."""
        answer = await self.operator(action, RouteTableId=table, DestinationCidrBlock=f"{OVERLAY}/32", NetworkInterfaceId=self.first)
        if answer.status != 200:
            raise RuntimeError(f"{action}: {answer.body.decode()}")

    async def made(self, tag, action, **parameters):
        answer = await self.operator(action, **parameters)
        found = ec2_query.text_of(answer.body, tag)
        if not found:
            raise RuntimeError(f"{action}: {answer.body.decode()}")
        return found

    async def order_clean(self):
        """Nobody holds anything, routes lead to the first balancer, and what was still to land does not."""
        await self.order_end()
        self.faults.rules.clear()
        async with self.one_at_a_time:
            await self.read_truth()
            for found in list(self.vpc.elastic.values()):
                if found.association:
                    await self.operator("DisassociateAddress", AssociationId=found.association)
            for interface in self.mine & self.vpc.interfaces.keys():
                listed = {f"PrivateIpAddress.{n}": address for n, address in enumerate(self.vpc.interfaces[interface][1:], 1)}
                if listed:
                    await self.operator("UnassignPrivateIpAddresses", NetworkInterfaceId=interface, **listed)
            for table in self.vpc.zones:
                there = (table, f"{OVERLAY}/32") in self.vpc.led
                await self.route("ReplaceRoute" if there else "CreateRoute", table)
            await self.read_truth()
            self.show("nobody", None)

    async def order_fault(self, name, rule):
        if rule is None:
            self.faults.remove(name)
        else:
            self.faults.add(name, rule)
            if rule["kind"] == "stale":
                async with self.one_at_a_time:
                    await self.remember_reads()

    async def order_profile(self, **delays: float) -> None:
        self.profile = Profile(**delays)
        async with self.one_at_a_time:
            await self.remember_reads()

    async def order_alibaba(self, name: str, fields: dict[str, object]) -> object:
        """An order of a scenario on Alibaba Cloud, which has the data plane until the next `clean`."""
        if name == "begin":
            self.alibaba = AlibabaGateway(self.fabric)
        return await getattr(self.alibaba, f"order_{name}")(**fields)

    async def order_calls(self):
        return [{key: value for key, value in call.items() if key != "at_localstack"} for call in self.calls]

    async def order_holders(self):
        return self.vpc.holders()

    async def order_associations(self):
        return {allocation: found.association for allocation, found in self.vpc.elastic.items()}

    async def order_pending(self):
        """How many calls are still to land."""
        return len(self.tasks)

    async def order_call(self, action, parameters):
        """An operator's call: recorded and followed like any other, never harmed."""
        request = operator_request(action, parameters)
        query = Query(request)
        call = self.record(now(), OPERATOR, query)
        raw = await self.pass_on(request, query, call)
        call["answered"] = now()
        return {"status": call["status"], "code": call["code"], "association": call["association"], "response": raw.decode()}


def operator_request(action, parameters):
    body = urllib.parse.urlencode({"Action": action, "Version": "2016-11-15", **parameters}).encode()
    return signed_request("ec2", "POST /", body, "application/x-www-form-urlencoded")


def bucket_request():
    """Makes the bucket of the arbiter's records."""
    where = b"<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>"
    return signed_request("s3", f"PUT /{BUCKET}", where, "application/xml")


def signed_request(service, first, body, content_type):
    """As far as LocalStack looks at signatures."""
    scope = f"test/20260101/eu-west-1/{service}/aws4_request"
    head = (
        f"{first} HTTP/1.1\r\nHost: {API}:{PORT}\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}\r\n"
        f"Authorization: AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0\r\n\r\n"
    ).encode()
    return http1.Message(head, body, head + body)


async def after(seconds, work):
    if seconds:
        await asyncio.sleep(seconds)
    await work


def first(*values):
    return next((value for value in values if value is not None), None)


async def main():
    gateway = Gateway(sys.argv[1])
    server = await asyncio.start_server(gateway.serve, API, PORT, limit=http1.LONGEST_HEAD, backlog=1024)
    async with server:
        await serve_orders(gateway.carry_out)


if __name__ == "__main__":
    asyncio.run(main())
