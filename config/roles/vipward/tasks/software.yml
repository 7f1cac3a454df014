# The changes that restart a running daemon.
- name: Copy the package
  ansible.builtin.copy: {src: "{{ vipward_package }}", dest: /var/cache/, mode: "0644"}
  register: vipward_package_copy

- name: Install the package, unless --check has skipped the copy
  when: not (ansible_check_mode and vipward_package_copy is changed)
  block:
    - name: Require a deb of vipward
      ansible.builtin.command: dpkg-deb --field /var/cache/{{ vipward_package | basename | quote }} Package
      when: vipward_package.endswith('.deb')
      register: vipward_deb_name
      failed_when: vipward_deb_name.stdout != 'vipward'
      check_mode: false
      changed_when: false
    - name: Install the deb
      ansible.builtin.apt: {deb: "/var/cache/{{ vipward_package | basename }}"}
      when: vipward_package.endswith('.deb')
      register: vipward_deb
    - name: Install the rpm
      ansible.builtin.dnf: {name: "/var/cache/{{ vipward_package | basename }}"}
      when: not vipward_package.endswith('.deb')
      register: vipward_rpm

- name: Wait for the upgraded daemon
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
