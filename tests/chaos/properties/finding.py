"""The result of judging one property."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Finding:
    """A property yields a finding only if the history could have violated it."""

    name: str
    # Empty if the property holds so far.
    violation: str = ""
    # Whether a violation may be developing, so that the trial must keep watching.
    is_open: bool = False
