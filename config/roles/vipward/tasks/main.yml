# `vipward wait` requires the load balancer to have loaded the files that earlier roles have changed.
- name: Run the pending handlers
  ansible.builtin.meta: flush_handlers

- name: Deploy vipward, and stop on all nodes if one fails
  any_errors_fatal: true
  vars:
    vipward_was_installed: "{{ vipward_unit.status.LoadState != 'not-found' }}"
    vipward_was_running: "{{ vipward_unit.status.ActiveState == 'active' }}"
  block:
    - name: Require the files on the control node
      ansible.builtin.assert:
        that: query('ansible.builtin.first_found', ['files/' ~ item, item], skip=true) | length > 0
        fail_msg: "{{ item }} was not found: put it beside the playbook, or give its full path"
        quiet: true
      loop: "{{ [vipward_package, vipward_config, vipward_key_file] + vipward_drop_ins }}"

    - name: Read the state of the service
      ansible.builtin.systemd: {name: vipward}
      register: vipward_unit

    - name: Validate the cluster key
      ansible.builtin.import_tasks: key.yml

    - name: Validate the package and vipward.toml
      ansible.builtin.import_tasks: validate_package.yml

    - name: Validate the changes to running nodes
      ansible.builtin.import_tasks: validate_reload.yml
      when: vipward_was_running

    - name: Prepare the nodes whose daemon is not running
      ansible.builtin.include_tasks: "{{ vipward_step }}"
      loop: [software.yml, configuration.yml]
      loop_control: {loop_var: vipward_step}
      when: not vipward_was_running

    - name: Enable and start the service
      ansible.builtin.systemd:
        name: vipward
        enabled: true
        # A package upgrade may have started a stopped daemon with its previous files.
        state: "{{ 'started' if vipward_was_running else 'restarted' }}"
        daemon_reload: "{{ not vipward_was_running }}"
      when: vipward_was_installed or not ansible_check_mode

    - name: Wait for a healthy cluster, unless --check has left a daemon stopped
      ansible.builtin.command: vipward wait {{ vipward_wait_options }}
      vars:
        vipward_states: "{{ ansible_play_batch | map('extract', hostvars) | map(attribute='vipward_unit.status.ActiveState', default='active') | list }}"
      when: not ansible_check_mode or vipward_states | unique | list == ['active']
      check_mode: false
      changed_when: false

    # All restarts precede the first reload, because a node that restarts during a rollout can be quarantined.
    - name: Update the running nodes
      ansible.builtin.include_tasks: rolling.yml
      loop: [software.yml, configuration.yml]
      loop_control: {loop_var: vipward_step}
      when: vipward_was_running
