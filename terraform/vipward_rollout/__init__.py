"""The program terraform/rollout.

`model`, `state` and `decisions` are pure. `steps` carries out a plan through `nodes`, `maintenance` and `plans`, which use
the adapters `aws` and `terraform`. Every wait goes through `progress`. `node` is the script that runs on the nodes.
"""
