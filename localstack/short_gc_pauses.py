"""Keeps Python's garbage collector from stalling LocalStack for seconds. Import it before the server starts.

A full collection visits every object of the loaded API models, and no request is answered meanwhile. This patch
excludes the survivors of each full collection from all later ones.
"""

import gc

OLDEST_GENERATION = 2


def freeze_survivors(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] == OLDEST_GENERATION:
        gc.freeze()


gc.callbacks.append(freeze_survivors)
