# Requires a vipward.toml that the running daemon can reload. Changes nothing, so it also runs with --check.
- name: Find the daemon's socket
  ansible.builtin.stat: {path: /run/vipward/admin.link}
  register: vipward_socket_link

# `vipward reload --dry-run` reads only the installed file.
- name: Ask the daemon whether it would reload vipward.toml
  ansible.builtin.uri:
    unix_socket: "{{ vipward_socket_link.stat.lnk_source | default(vipward_inspected.settings.admin.socket) }}"
    url: http://vipward/v1/sync
    use_proxy: false
    method: POST
    body_format: json
    body: {step: validate, text: "{{ lookup('ansible.builtin.file', vipward_config) }}"}
    return_content: true
  register: vipward_validation
  check_mode: false

- name: Refuse the changes that the role cannot make
  vars:
    vipward_reload: "{{ vipward_validation.content | from_json }}"
  block:
    - name: Require the same nodes
      vars:
        vipward_membership_key: 'nodes\[[^]]+\](\.links)?$'
        vipward_changed_nodes: "{{ vipward_reload.changes | map(attribute='key') | select('match', vipward_membership_key) | list }}"
      ansible.builtin.assert:
        that: vipward_changed_nodes | length == 0
        fail_msg: >-
          The role cannot add, remove or replace a node, but {{ vipward_config }} differs from the running configuration in
          {{ vipward_changed_nodes | join(', ') }}. Update the file if it is outdated, or first make the change manually
          (docs/reference/membership.md)
        quiet: true
    # The role applies drop-ins before it reloads.
    - name: Require changes that a reload can apply
      vars:
        vipward_grants_capability: "{{ 'CAP_NET_ADMIN' in query('ansible.builtin.file', *vipward_drop_ins) | join }}"
        vipward_problems: >-
          {{ vipward_reload.problems | reject('search', 'needs CAP_NET_ADMIN') | list if vipward_grants_capability else vipward_reload.problems }}
      ansible.builtin.assert:
        that: vipward_problems | length == 0
        fail_msg: >-
          The daemon on {{ inventory_hostname }} would refuse {{ vipward_config }}: {{ vipward_problems | join('; ') }}.
          No node was changed. See docs/ansible.md#what-the-role-refuses
        quiet: true
