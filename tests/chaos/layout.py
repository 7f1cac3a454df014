"""The kinds of cluster that a seed can choose."""

from dataclasses import dataclass

from harness.catalogue.sites import Site
from harness.cloud import ALLOCATION, ELASTIC_IP, ROUTE_TABLE, ROUTED_IP

BALANCERS = ("lb-a", "lb-b")
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
# For each kind: the VIP, and the value of `vipward init --vip`.
KINDS = {
    "announced": ("10.0.1.60", "announced=10.0.1.60"),
    "announced-ipv6": ("2001:db8:1::60", "announced=2001:db8:1::60"),
    "elastic-ip": (ELASTIC_IP, f"elastic-ip={ALLOCATION}"),
    "secondary-ip": ("10.0.1.50", "secondary-ip=10.0.1.50"),
    "route": (ROUTED_IP, f"route={ROUTED_IP},{ROUTE_TABLE}"),
}


@dataclass(frozen=True)
class Layout:
    kind: str
    site: Site
    # A key of the catalogue's FIREWALLS.
    firewall: str | None = None
    # Whether the configuration comes from `vipward import`, with a weighted check and preemption.
    imported: bool = False
    arbiter: bool = False
    second_group: bool = False
    seamless: bool = False
    probe: bool = False
    webhooks: bool = False

    @property
    def balancer(self) -> str:
        return self.site.program

    @property
    def in_cloud(self) -> bool:
        return not self.kind.startswith("announced")

    @property
    def has_queue_check(self) -> bool:
        """For nginx, `init --seamless` writes the accept queue check, which detects a hang before the HTTP check does."""
        return self.seamless and self.balancer == "nginx"

    @property
    def nodes(self) -> tuple[str, ...]:
        return BALANCERS if self.arbiter else (*BALANCERS, "witness")

    @property
    def vips(self) -> dict[str, str]:
        """The VIP of each group."""
        return {"web": KINDS[self.kind][0]} | ({"api": "10.0.1.51"} if self.second_group else {})

    @property
    def first_owners(self) -> dict[str, str]:
        """The master of each group when the steps begin."""
        return dict(zip(self.vips, BALANCERS))

    def address(self, ip: str) -> str:
        """An entry of `addresses` for a further VIP."""
        return f'{{ kind = "{"secondary-ip" if self.in_cloud else "announced"}", ip = "{ip}" }}'

    def __str__(self) -> str:
        options = [name for name, value in vars(self).items() if value is True]
        return " ".join(filter(None, [self.kind, str(self.site), self.firewall, *options]))


def peer_of(balancer: str) -> str:
    return next(name for name in BALANCERS if name != balancer)
