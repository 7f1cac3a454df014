"""While the EC2 API hangs, nothing that happens to the holder's daemon costs a request, for any kind of cloud VIP."""

from collections.abc import Callable

from configuration import Group
from host import Host
from lab import Lab, demand, wait_until
from records import now
from scenarios import scenario
from scenarios.routes import ADDRESSES as ROUTES
from scenarios.secondary import VIP

EVERY_KIND = (Group("web", addresses=("198.51.100.10", VIP, *ROUTES)),)


def crash_and_restart(holder: Host) -> None:
    holder.tell("kill")
    holder.daemon.kill()
    holder.start()


def stop_and_start(holder: Host) -> None:
    demand(holder.stop() == 0, "the daemon did not stop with exit code 0")
    holder.start()


def switch_over(holder: Host) -> None:
    demand(holder.command("switchover", "web").returncode != 0, "a switchover that moved nothing reported success")


def during_api_outage(lab: Lab, action: Callable[[Host], None]) -> str:
    holder, standby = lab.start()
    for address in EVERY_KIND[0].addresses:
        lab.users.served_by(holder, target=address)
    # The role moves, and the VIPs may follow it when the API returns.
    lab.expect(moves={"web": [0, 1]})
    since = now()
    with lab.cloud.fault("black-hole"):
        action(holder)
        elected = wait_until(f"{standby} is elected", lambda: standby.elections_won(since=since))
        term = elected[0]["term"]
        wait_until(
            f"the role returns to {holder}",
            lambda: [it for it in holder.elections_won(since=since) if it["term"] > term],
        )
        lab.nothing_lost(since)
        sent = lab.users.requests(since)
    lab.harmless_from_now()
    lab.healthy()
    return f"none of {len(sent)} requests lost"


for name, action in (
    ("a crash and restart", crash_and_restart),
    ("a stop and start", stop_and_start),
    ("a switchover", switch_over),
):
    scenario("api-outage", f"the API hangs: {name} loses no request", groups=EVERY_KIND, client_ms=20)(
        lambda lab, action=action: during_api_outage(lab, action)
    )
