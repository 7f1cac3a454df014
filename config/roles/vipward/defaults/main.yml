# The paths are on the control node. vipward_package, the path of the deb or rpm, has no default. See docs/ansible.md.
vipward_config: vipward.toml
vipward_key_file: cluster.key
vipward_drop_ins: []
vipward_wait_options: --timeout 2m
