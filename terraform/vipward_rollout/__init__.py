"""The program terraform/rollout.

`model`, `state` and `decisions` are pure. `steps` carries out a plan through the adapters `aws` and `terraform`, and
`node` is the script that runs on the nodes.
"""
