"""The page in a real browser, through whatever befalls a cluster. Its pictures are kept beside the scenario's other records."""
import base64
import secrets

from browser import Browser
from configuration import FATAL_NGINX
from lab import demand, wait_until
from records import now
from scenarios import scenario

LARGEST_PAGE = 100 * 1024


class Page:
    """What a person sees of the cluster at one node."""

    def __init__(self, browser, directory):
        self.browser, self.directory, self.pictures = browser, directory, 0
        browser.resize(1200, 800)
        browser.open("http://127.0.0.1:7401/")

    def says(self, level, *words):
        """Waits until the band is of that level and has these words; its title, and a picture, go with it."""

        def shown():
            band = self.browser.text("#band")
            demand(self.browser.run("return document.getElementById('band').className") == level, f"the page says {band!r}")
            demand(all(word in band for word in words), f"{words} are not all in {band!r}")
            return band

        band = wait_until(f"the page says {level}", shown)
        self.pictures += 1
        self.browser.picture(self.directory / f"page-{self.pictures}-{level}.png")
        title = self.browser.run("return document.title")
        demand(level == "ok" or not title.startswith("OK"), f"the title is {title!r}")
        return band

    def card(self, node):
        return self.browser.run(f"return [...document.querySelectorAll('article')].map(c => c.innerText).find(t => t.startsWith('{node}')) || ''")


@scenario("page", "the page in Chromium: a failover, a partition, a refusal, the daemon's death", checks=(FATAL_NGINX,), alone=True)
def page(lab):
    # Given a cluster that serves, and somebody who looks at the standby's page,
    master, standby = lab.start()
    with Browser(standby.name) as browser:
        shown = Page(browser, lab.directory)
        shown.says("ok", f"{master} serves", f"{standby} can take over")
        size = browser.run("return performance.getEntriesByType('navigation')[0].decodedBodySize")
        demand(0 < size <= LARGEST_PAGE, f"the page has {size} bytes")
        demand("MASTER" in shown.card(master) and "198.51.100" in shown.card(master), f"the master's card: {shown.card(master)!r}")
        # when the master dies, then the page says who serves, and what the next failure would be;
        died = now()
        master.die()
        account = lab.moved(to=standby, since=died, cause="master-crashed")
        shown.says("at-risk", f"{standby} serves", f"on {master}: ")
        demand("MASTER" in shown.card(standby) and "198.51.100" in shown.card(standby), f"the new master's card: {shown.card(standby)!r}")
        # on a phone the verdict is seen without scrolling;
        browser.resize(390, 844)
        browser.picture(lab.directory / "page-phone.png")
        bottom = browser.run("return document.getElementById('sentence').getBoundingClientRect().bottom")
        wide = browser.run("return document.documentElement.scrollWidth")
        demand(bottom < 844 and wide <= 390, f"on a phone the verdict ends at {bottom}, and the page is {wide} wide")
        browser.resize(1200, 800)
        master.start()
        shown.says("ok", f"{standby} serves", f"{master} can take over")
        # when the machine that is looked at is cut off, then its page does not claim to serve;
        cut = now()
        standby.cut()
        lab.moved(to=master, since=cut, cause="master-silent")
        lab.expect(moves={"web": [2, 2]})
        shown.says("cut-off", "CUT OFF")
        standby.heal()
        shown.says("ok", f"{master} serves", f"{standby} can take over")
        # when its daemon has another key, then it says who refuses it and why;
        standby.stop()
        other = lab.directory / "other.key"
        other.write_text(base64.b64encode(secrets.token_bytes(32)).decode(), encoding="ascii")
        other.chmod(0o600)
        standby.configure(lab.configuration().replace(str(lab.world.key), str(other)))
        standby.start()
        shown.says("refused", "REFUSED", "cluster key", "sha256sum")
        # and when no daemon answers, then it says since when, and whom to ask.
        standby.stop()
        shown.says("gone", str(standby), str(master))
        standby.configure(lab.configuration())
        standby.start()
        shown.says("ok", f"{master} serves", f"{standby} can take over")
    return account
