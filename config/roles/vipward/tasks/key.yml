- name: Read the installed key
  ansible.builtin.slurp: {src: /etc/vipward/cluster.key}
  when: vipward_was_running
  register: vipward_installed_key
  failed_when: false
  no_log: true

# Assertions print no values, so they need no no_log, which would hide errors such as a missing vault password.
- name: Check the new key
  vars:
    vipward_key_pattern: '(?m)^\s*([A-Za-z0-9+/]{43,})'
    vipward_new_keys: "{{ lookup('ansible.builtin.file', vipward_key_file) | regex_findall(vipward_key_pattern) }}"
    vipward_old_keys: "{{ vipward_installed_key.content | default('') | b64decode | regex_findall(vipward_key_pattern) }}"
  block:
    - name: Require a key in the file
      ansible.builtin.assert:
        that: vipward_new_keys | length > 0
        fail_msg: "{{ vipward_key_file }} contains no cluster key: use the file that `vipward init` or `vipward keygen` wrote"
        quiet: true
    - name: Require a key that the running nodes accept
      ansible.builtin.assert:
        that: not vipward_old_keys or (vipward_new_keys[0] in vipward_old_keys and vipward_old_keys[0] in vipward_new_keys)
        fail_msg: >-
          {{ vipward_key_file }} does not match the key on {{ inventory_hostname }}: use this cluster's key, or
          rotate it with one run per step (docs/security.md#cluster-key-rotation)
        quiet: true
