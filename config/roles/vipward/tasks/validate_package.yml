# Requires a package that can run with vipward.toml on this node. Leaves nothing behind, so it also runs with --check.
- name: Inspect the package
  check_mode: false
  diff: false
  block:
    # /tmp is often mounted with noexec.
    - name: Create a temporary directory
      ansible.builtin.tempfile: {state: directory, path: /var/cache, prefix: vipward-inspection.}
      register: vipward_scratch
      changed_when: false
    # This saves the transfer of an unchanged package.
    - name: Start from the node's copy of the package, if it has one
      ansible.builtin.command:
        argv: [cp, "/var/cache/{{ vipward_package | basename }}", "{{ vipward_scratch.path }}"]
        removes: /var/cache/{{ vipward_package | basename }}
      changed_when: false
    - name: Copy the package to the temporary directory
      ansible.builtin.copy: {src: "{{ vipward_package }}", dest: "{{ vipward_scratch.path }}/", mode: "0600"}
      changed_when: false
    - name: Copy the inspection script
      ansible.builtin.copy: {src: inspect-package, dest: "{{ vipward_scratch.path }}/", mode: "0700"}
      changed_when: false
    # The settings can contain secrets.
    - name: Validate vipward.toml with the package's program
      ansible.builtin.command:
        argv: [sh, inspect-package, "./{{ vipward_package | basename }}"]
        chdir: "{{ vipward_scratch.path }}"
        stdin: "{{ lookup('ansible.builtin.file', vipward_config) }}"
      register: vipward_inspection
      changed_when: false
      failed_when: false
      no_log: true
    - name: Delete the temporary directory
      ansible.builtin.file: {path: "{{ vipward_scratch.path }}", state: absent}
      changed_when: false

- name: Require a usable package and a valid vipward.toml
  ansible.builtin.assert:
    that: vipward_inspection.rc == 0
    fail_msg: "{{ vipward_inspection.stderr_lines }}"
    quiet: true

# With `node` or `listen`, a host can be a node although neither its name nor its address is listed.
- name: Identify a host whose daemon is not running
  vars:
    vipward_listed_nodes: "{{ vipward_inspected.settings.nodes }}"
  when:
    - not vipward_was_running
    - vipward_inspected.settings.node == 'auto'
    - vipward_listed_nodes | selectattr('listen', 'defined') | list | length == 0
  block:
    - name: Read the host's name and addresses
      ansible.builtin.shell: hostname --short && hostname --all-ip-addresses
      register: vipward_identity
      check_mode: false
      changed_when: false
    - name: Require a host that vipward.toml lists
      vars:
        vipward_listed_names: "{{ vipward_listed_nodes | map(attribute='name') | map('lower') | map('split', '.') | map('first') | list }}"
        vipward_listed_addresses: >-
          {{ vipward_listed_nodes | map(attribute='links') | flatten | map('regex_replace', ':[0-9]+$', '') | map('trim', '[]') | list }}
      ansible.builtin.assert:
        that: vipward_identity.stdout.lower().split() | intersect(vipward_listed_names + vipward_listed_addresses) | length > 0
        fail_msg: >-
          No entry of [[nodes]] has the hostname or an address of {{ inventory_hostname }}: correct the inventory, or
          add the node manually (docs/reference/membership.md)
        quiet: true
