# Runs the task file vipward_step on one node at a time. A role cannot set `serial`.
- name: Read the status
  ansible.builtin.command: vipward status --json
  register: vipward_status
  failed_when: not vipward_status.stdout.startswith('{')
  check_mode: false
  changed_when: false

# The first group's master defines the reference configuration.
- name: Put the standbys first, and the master last
  ansible.builtin.set_fact:
    vipward_turn:
      node: "{{ inventory_hostname }}"
      rank: "{{ {'none': 1, 'master': 2}.get((vipward_status.stdout | from_json).groups[0].role, 0) }}"

- name: Update one node at a time
  ansible.builtin.include_tasks:
    file: "{{ vipward_step }}"
    apply:
      when: inventory_hostname == vipward_current.node
  loop: "{{ ansible_play_batch | map('extract', hostvars, 'vipward_turn') | select('defined') | sort(attribute='rank') }}"
  loop_control: {loop_var: vipward_current}
