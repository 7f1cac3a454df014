# The changes that restart a running daemon.
- name: Copy the package
  ansible.builtin.copy: {src: "{{ vipward_package }}", dest: /var/cache/, mode: "0644"}
  register: vipward_package_copy

- name: Install the deb, unless --check has skipped the copy
  ansible.builtin.apt: {deb: "/var/cache/{{ vipward_package | basename }}", allow_downgrade: true}
  when: vipward_package.endswith('.deb') and not (ansible_check_mode and vipward_package_copy is changed)
  register: vipward_deb

# The dnf module accepts an unsigned file only if it also ignores the signatures of its dependencies.
# With --check, the task only reports the change.
- name: Install the rpm
  ansible.builtin.command:
    argv: "{{ ['true'] if ansible_check_mode else ['dnf', 'install', '--assumeyes', '/var/cache/' ~ vipward_package | basename] }}"
  when: not vipward_package.endswith('.deb') and not vipward_inspected.is_installed
  register: vipward_rpm
  check_mode: false
  changed_when: true

- name: Wait for the package's daemon
  ansible.builtin.command: vipward wait {{ vipward_wait_options }}
  when: vipward_was_running and (vipward_deb is changed or vipward_rpm is changed)
  changed_when: false

- name: Copy the drop-ins
  ansible.builtin.copy: {src: "{{ item }}", dest: /etc/systemd/system/vipward.service.d/, mode: "0644"}
  loop: "{{ vipward_drop_ins }}"
  register: vipward_drop_in_copies

- name: Apply the drop-ins
  when: vipward_was_running and vipward_drop_in_copies is changed
  block:
    - name: Restart the daemon
      ansible.builtin.systemd: {name: vipward, state: restarted, daemon_reload: true}
    - name: Wait for the restarted daemon
      ansible.builtin.command: vipward wait {{ vipward_wait_options }}
      changed_when: false
