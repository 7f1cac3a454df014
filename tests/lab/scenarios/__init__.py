"""The scenarios: each module of this folder registers its own by `@scenario(number, title, **settings)`."""
import importlib
import pkgutil
from dataclasses import dataclass

from configuration import Settings


@dataclass
class Scenario:
    number: object  # A number for the first 24, else a short word.
    title: str
    settings: Settings
    action: object
    alone: bool = False


REGISTERED = []
MIN_LEASE_MS = 1000
# The benchmarks use the defaults of `Settings` instead.
DEFAULTS = {"heartbeat_ms": 200, "misses": 5, "client_ms": 10}


def scenario(number, title, kind=Settings, alone=False, **settings):
    """Registers a function of one argument, the lab. What it returns is shown beside the verdict.

    `alone` marks a scenario that tests timing with a short lease, or loads the CPUs. No other test may run beside it.
    """
    chosen = kind(**DEFAULTS | settings)
    if chosen.heartbeat_ms * chosen.misses < MIN_LEASE_MS and not alone:
        raise ValueError(f"{title}: a lease below {MIN_LEASE_MS} ms requires alone=True")

    def register(action):
        REGISTERED.append(Scenario(number, title, chosen, action, alone))
        return action

    return register


def all_scenarios():
    """Every one, the numbered ones first and in order."""
    for module in sorted(module.name for module in pkgutil.iter_modules(__path__)):
        importlib.import_module(f"{__name__}.{module}")
    return sorted(REGISTERED, key=lambda s: (not isinstance(s.number, int), s.number if isinstance(s.number, int) else 0))
