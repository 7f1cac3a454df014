"""Each incident sends one page through the shipped Alertmanager route, and the page's link opens its runbook entry."""

import contextlib
import re
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from harness.catalogue import backend
from harness.commands import REPOSITORY, TARGET
from harness.network import nft
from harness.site import build_router
from harness.waiting import require, wait

from .manual import Operator, boot
from .monitored import ALERTMANAGER_PORT, SITE, Monitor, MonitoredCluster, monitored_cluster

sys.path.append(str(REPOSITORY / "tests/lab"))
from browser import Browser  # noqa: E402

PROXY = f"server {{ listen 80; location / {{ proxy_pass http://{backend.ADDRESS}; }} }}\n"
PAGE_TIMEOUT = 300
# These span more than the rules' offset of one minute, so any further alert of the incident is at least pending.
OBSERVED_EVALUATIONS = 7
ENTRIES = {"VipwardDown": "Status DOWN", "VipwardAtRisk": "Status AT RISK"}
SCREENS = {"desktop": (1280, 800), "phone": (390, 844)}
SCREENSHOTS = TARGET / "procedures"
VIEW = """
const heading = document.querySelector(':target');
const links = [...document.querySelectorAll('a[href^="#"]')].map(link => link.hash.slice(1));
return {
    heading: heading?.innerText,
    top: heading?.getBoundingClientRect().top,
    width: document.documentElement.scrollWidth,
    links: links.length,
    dead_links: links.filter(anchor => !document.getElementById(anchor)),
};
"""
FIRST_SCREEN = """
const elements = [...document.body.querySelectorAll('*')];
return elements.filter(element => element.getBoundingClientRect().bottom <= innerHeight).map(element => element.innerText).join('\\n');
"""


@contextlib.contextmanager
def stopped_nginx(cluster: MonitoredCluster) -> Iterator[None]:
    cluster.nodes["lb-b"].shell("systemctl stop nginx")
    yield
    cluster.nodes["lb-b"].shell("systemctl start nginx")


@contextlib.contextmanager
def refusing_backend(_cluster: MonitoredCluster) -> Iterator[None]:
    rule = f"tcp dport {backend.PORT} reject with tcp reset"
    nft(f"table ip backend {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}\n")
    yield
    nft("delete table ip backend\n")


@contextlib.contextmanager
def removed_permission(cluster: MonitoredCluster) -> Iterator[None]:
    cluster.cloud.control("faults", "PATCH", {"rules": [{"when": {"action": "AssociateAddress"}, "deny": ["*"]}]})
    yield
    cluster.cloud.control("faults", "PATCH", {"rules": []})


@contextlib.contextmanager
def missed_rollout(cluster: MonitoredCluster) -> Iterator[None]:
    standby, master = cluster.nodes["lb-a"], cluster.nodes["lb-b"]
    standby.power_off(orderly=True)
    master.write(SITE, PROXY.replace("listen 80;", "listen 80; add_header Release 2;"))
    master.shell("systemctl reload nginx")
    boot(standby)
    yield
    require(cluster.monitor.query('vipward_alarm{name="quarantined"} == 1'), "the standby is not quarantined")
    Operator(cluster.nodes).follow("sudo vipward sync", "lb-a")


@contextlib.contextmanager
def dead_host(cluster: MonitoredCluster) -> Iterator[None]:
    cluster.nodes["lb-b"].power_off()
    yield
    cluster.replace_lb_b()


@dataclass(frozen=True)
class Incident:
    # Causes the incident, and repairs it at the end of the block.
    fault: Callable[[MonitoredCluster], contextlib.AbstractContextManager[None]]
    alert: str
    # A pattern for the cause, which the status page must show without scrolling.
    cause: str


# One cluster has them in this order.
INCIDENTS = {
    "nginx": Incident(stopped_nginx, "VipwardAtRisk", "lb-b.*check nginx"),
    "backend": Incident(refusing_backend, "VipwardDown", "502"),
    "permission": Incident(removed_permission, "VipwardAtRisk", "AssociateAddress"),
    "rollout": Incident(missed_rollout, "VipwardAtRisk", "lb-a.*quarantined"),
    "host": Incident(dead_host, "VipwardAtRisk", "lb-b.*(unreachable|not respond)"),
}


def cause_incidents(image: str) -> None:
    build_router()
    with backend.running(), monitored_cluster(image, PROXY) as cluster:
        delays = [f"{name} {page_once(cluster, name):.0f} s" for name in INCIDENTS]
    print(f"one page for each incident, after: {', '.join(delays)}")


def page_once(cluster: MonitoredCluster, name: str) -> float:
    """Returns the seconds from the fault to its page."""
    print(f"incident: {name}")
    incident, monitor = INCIDENTS[name], cluster.monitor
    cluster.make_master("lb-b")

    started = time.monotonic()
    with incident.fault(cluster):
        wait("a page", lambda: monitor.pages, PAGE_TIMEOUT)
        delay = time.monotonic() - started
        require_runbook_entry(monitor, ENTRIES[incident.alert], name)
        require_cause_on_status_page(cluster, incident.cause, name)
        wait("all pages of the incident", lambda: has_sent_all_pages(monitor), PAGE_TIMEOUT)

    cluster.wait_until_scraped(since=time.time())
    wait("the page's resolution", lambda: not monitor.open_pages, PAGE_TIMEOUT)
    require(monitor.paged() == [incident.alert], f"the pages were {monitor.paged()}")
    monitor.pages.clear()
    return delay


def has_sent_all_pages(monitor: Monitor) -> bool:
    is_settled = monitor.query(
        f'count_over_time(ALERTS{{severity="page", alertstate="firing"}}[2m]) >= {OBSERVED_EVALUATIONS}'
        ' unless on () last_over_time(ALERTS{severity="page", alertstate="pending"}[30s])'
    )
    sent = [alert["labels"] for page in monitor.pages for alert in page["alerts"]]
    return bool(is_settled) and all(labels in sent for labels in monitor.alerts() if labels["severity"] == "page")


def require_runbook_entry(monitor: Monitor, heading: str, name: str) -> None:
    [alert] = monitor.pages[0]["alerts"]
    SCREENSHOTS.mkdir(exist_ok=True)
    with Browser(monitor.machine.space) as browser:
        for screen, (width, height) in SCREENS.items():
            browser.open("about:blank")
            browser.resize(width, height)
            browser.open(alert["annotations"]["runbook_url"])
            browser.picture(SCREENSHOTS / f"{name}-{screen}.png")

            view = browser.run(VIEW)
            require(view["heading"] == heading, f"the link opens a different entry: {view}")
            require(-1 <= view["top"] < height / 4, f"the entry is not at the top of a {screen}: {view}")
            require(view["width"] <= width, f"the page is wider than a {screen}: {view}")
            require(view["links"] and not view["dead_links"], f"the page's links do not work: {view}")


def require_cause_on_status_page(cluster: MonitoredCluster, cause: str, name: str) -> None:
    with Browser(cluster.monitor.machine.space) as browser:
        browser.resize(*SCREENS["desktop"])
        browser.open(f"http://{cluster.nodes['lb-a'].address}:7401/")
        try:
            wait(f"{cause!r} on the status page", lambda: re.search(cause, str(browser.run(FIRST_SCREEN))))
        finally:
            browser.picture(SCREENSHOTS / f"{name}-status.png")


def route_alerts(image: str) -> None:
    """Gives Alertmanager the combinations of alerts that the incidents do not cause."""
    build_router()
    monitor = Monitor(image, REPOSITORY / "config")

    def fire(cluster: str, *names: str, group: str = "web") -> set[str]:
        """Returns the group's alerts that are not inhibited."""
        add = f"amtool --alertmanager.url=http://127.0.0.1:{ALERTMANAGER_PORT} alert add severity=page"
        for name in names:
            monitor.machine.shell(f"{add} alertname=Vipward{name} cluster={cluster} group={group}")
        alerts = [labels for labels in monitor.alerts() if (labels["cluster"], labels["group"]) == (cluster, group)]
        return {labels["alertname"].removeprefix("Vipward") for labels in alerts}

    with monitor.running():
        monitor.machine.shell("systemctl stop prometheus")
        fire("worsening", "AtRisk")
        wait("the lesser page", lambda: monitor.paged() == ["VipwardAtRisk"])
        fire("worsening", "Down")
        wait("the outage's page", lambda: monitor.paged() == ["VipwardAtRisk", "VipwardDown"])
        require(monitor.pages[0]["groupKey"] != monitor.pages[1]["groupKey"], "the outage shares a lesser page's group")
        require(fire("worsening", "AtRisk", group="api") == {"AtRisk"}, "an outage hides a different group's risk")
        require("PageAlarm" in fire("worsening", "PageAlarm"), "an outage hides an unrelated alarm")

        for cause, *symptoms in (
            ("Down", "NoMaster", "AtRisk"),
            ("TwoMasters", "AtRisk", "PageAlarm"),
            ("NoMaster", "AtRisk"),
            ("Unwatched", "Silent"),
        ):
            require(fire(cause, cause, *symptoms) == {cause}, f"{cause} does not inhibit {symptoms}")
            require("Down" in fire(cause, "Down"), f"{cause} inhibits an outage")

    print("an outage has its own group, and only symptoms are inhibited")
