"""Recognises an answer of the cloud that came after the daemon had stopped waiting for it."""

from typing import Any


def missed_deadline(call: dict[str, Any], journal: list[dict[str, Any]], timeout: float) -> bool:
    """Whether the daemon logged a timeout for this call, and the answer came at least `timeout` seconds after the call's start.

    The daemon's timer starts before the request reaches the cloud, so the cloud's record alone cannot show this.
    """
    events = [event for event in journal if event.get("address") == call["address"]]
    starts = {
        (event["boot"], event["call_id"]): event["boottime"] for event in events if event["event"] == "call-started"
    }
    timeouts = [event for event in events if event["event"] == "call-finished" and event["outcome"] == "timeout"]

    for end in timeouts:
        start = starts.get((end["boot"], end["call_id"]))
        if start is not None and start <= call["arrived"] <= end["boottime"] and call["answered"] >= start + timeout:
            return True
    return False
