# The changes that a running daemon reloads.
- name: Prepare LVS
  ansible.builtin.import_tasks: lvs.yml

- name: Copy the cluster key
  ansible.builtin.copy:
    src: "{{ vipward_key_file }}"
    dest: /etc/vipward/cluster.key
    owner: vipward
    mode: "0600"
    backup: "{{ vipward_was_running }}"
  register: vipward_key_copy
  no_log: true
  diff: false

# The file is not a template, because vipward's own placeholders use double braces too.
- name: Copy vipward.toml
  ansible.builtin.copy:
    src: "{{ vipward_config }}"
    dest: /etc/vipward/vipward.toml
    owner: root
    group: vipward
    mode: "0640"
    backup: "{{ vipward_was_running }}"
  register: vipward_config_copy

- name: Apply the files
  when: vipward_was_running and not ansible_check_mode
  vars:
    vipward_backups: "{{ [vipward_key_copy, vipward_config_copy] | selectattr('backup_file', 'defined') | list }}"
  block:
    # An interrupted run may have copied the file without reloading it.
    - name: Compare the files with the running configuration
      ansible.builtin.command: vipward reload --dry-run --json
      register: vipward_comparison
      changed_when: false
    - name: Reload, and wait until it is safe to continue
      ansible.builtin.shell: vipward reload && vipward wait {{ vipward_wait_options }}
      when: vipward_backups | length > 0 or (vipward_comparison.stdout | from_json).changes | length > 0
      changed_when: true
    - name: Delete the previous files
      ansible.builtin.file: {path: "{{ item }}", state: absent}
      loop: "{{ vipward_backups | map(attribute='backup_file') | list }}"
  rescue:
    - name: Restore the previous files
      ansible.builtin.command: mv {{ item.backup_file }} {{ item.dest }}
      loop: "{{ vipward_backups }}"
      loop_control: {label: "{{ item.dest }}"}
      changed_when: true
    - name: Reload the previous files
      ansible.builtin.command: vipward reload
      changed_when: true
    - name: Stop the deployment
      ansible.builtin.fail: {msg: "The change failed on {{ inventory_hostname }}, whose files have been restored."}

# This is last, so that a node whose vipward.toml was restored still boots with the settings for that file.
- name: Make the director's modules and kernel settings persistent
  when: vipward_is_director
  block:
    - name: Write the list of modules
      ansible.builtin.copy: {content: "ip_vs\nvxlan\n", dest: /etc/modules-load.d/vipward-lvs.conf, mode: "0644"}
    - name: Write the kernel settings
      ansible.builtin.template: {src: lvs-sysctls.conf.j2, dest: /etc/sysctl.d/60-vipward-lvs.conf, mode: "0644"}
    - name: Write the size of the connection tracking table
      ansible.builtin.copy:
        content: "{{ vipward_tracking_table.stdout }}\n"
        dest: /etc/sysctl.d/00-vipward-conntrack.conf
        mode: "0644"
      when: vipward_tracking_table.stdout | default('') != ""
