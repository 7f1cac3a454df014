# Rolls out a change to a vipward cluster: one node at a time, the master last, stopping at the first failure.
# The inventory group `vipward` must contain every node, including the witness. Set one or more of these variables:
#
#   ansible-playbook rollout.yml -e '{"balancer_files": {"/etc/nginx/nginx.conf": "new/nginx.conf"}}'
#   ansible-playbook rollout.yml -e vipward_config=new/vipward.toml
#   ansible-playbook rollout.yml -e vipward_package=vipward_VERSION_amd64.deb
#
# To list the changes without making them, add: --check --diff
# To fix a cluster that is already broken, add: -e correction=true
# If the site is meant to return errors, as with a maintenance page, add: -e wait_options=--allow-errors
# If files were applied without a reload, as through HAProxy's runtime API, add: -e wait_options=--allow-unloaded
# For HAProxy, add: -e '{"balancer": "haproxy", "balancer_test": "haproxy -c -f /etc/haproxy/haproxy.cfg"}'
- name: Require a healthy cluster, and find its masters
  hosts: vipward
  become: true
  any_errors_fatal: true
  tasks:
    # A node has a backup there from before the first copy until its new files work or have been restored.
    - name: Look for an interrupted rollout
      ansible.builtin.find: {paths: /var/cache, patterns: vipward-rollout-*.tar}
      register: unfinished
    - name: Wait for a healthy cluster (to fix a broken one, add -e correction=true)
      ansible.builtin.command: >-
        vipward wait --timeout {{ wait_timeout | default('2m') }} {{ wait_options | default('') }}
        {{ '--allow-unloaded' if resumes and '--allow-unloaded' not in wait_options | default('') else '' }}
      vars:
        resumes: "{{ unfinished.matched > 0 and balancer_files is defined }}"
      when: not correction | default(false) | bool
      changed_when: false
    - name: Read the status
      ansible.builtin.command: vipward status --json
      changed_when: false
      failed_when: not status.stdout.startswith('{')
      check_mode: false
      register: status
    # The first group's master defines the reference configuration.
    - name: Sort the nodes
      ansible.builtin.group_by:
        key: "vipward_{{ 'master' if own_roles[0] == 'master' else 'witness' if own_roles | unique == ['none'] else 'standby' }}"
      vars:
        own_roles: "{{ (status.stdout | from_json).groups | map(attribute='role') | list }}"
      changed_when: false

- name: Change one node at a time
  hosts: vipward_standby:vipward_witness:vipward_master
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars:
    files: "{{ {} if 'vipward_witness' in group_names else balancer_files | default({}) }}"
    own_file: "{{ {'/etc/vipward/vipward.toml': vipward_config} if vipward_config is defined else {} }}"
    reload_balancer: "{{ balancer_test | default('nginx -t') }} && systemctl reload-or-restart {{ balancer | default('nginx') }}"
    # New files are reloaded, so a rejected reload must not be accepted.
    options: "{{ wait_options | default('') | replace('--allow-unloaded', '' if balancer_reload is changed else '--allow-unloaded') }}"
    targets: "{{ files | combine(own_file) | sort | map('quote') | join(' ') }}"
    backup: /var/cache/vipward-rollout-{{ targets | hash('sha256') }}.tar
    # A reload of the load balancer also finishes the interrupted rollouts of different files.
    finish: mv {{ backup }} /var/cache/vipward-rollout.tar {{ '&& rm -f /var/cache/vipward-rollout-*.tar' if files else '' }}
  tasks:
    - name: Install the package, which restarts the daemon
      when: vipward_package is defined
      vars:
        package_file: /var/cache/{{ vipward_package | basename }}
        is_copied: "{{ not (ansible_check_mode and package_copy is changed) }}"
      block:
        - name: Copy the package
          ansible.builtin.copy: {src: "{{ vipward_package }}", dest: "{{ package_file }}", mode: "0644"}
          register: package_copy
        - name: Install the deb
          ansible.builtin.apt: {deb: "{{ package_file }}"}
          when: is_copied and package_file.endswith('.deb')
        # The dnf module accepts an unsigned file only if it also ignores the signatures of its dependencies.
        # Like apt, the test refuses an older version, which might reject vipward.toml.
        - name: Install the rpm
          ansible.builtin.shell: |
            file={{ package_file | quote }}
            [ "$(rpm --query --package "$file")" != "$(rpm --query vipward)" ] || exit 0
            rpm --upgrade --test --nodeps "$file" && dnf install --assumeyes "$file"
          when: not package_file.endswith('.deb')
          register: rpm_installation
          changed_when: rpm_installation.stdout | length > 0

    # Ansible's own backups would be beside the files, where the load balancer might include them.
    # After an interruption, the existing backup has the last files that worked, unless they have changed again.
    - name: Save the files
      ansible.builtin.shell: |
        [ -e {{ backup }} ] && [ -z "$(find {{ targets or backup }} -cnewer {{ backup }})" ] && exit 0
        umask 077; tar -cPf {{ backup }}.new --ignore-failed-read {{ targets }} -T /dev/null && mv {{ backup }}.new {{ backup }}
      changed_when: false

    - name: Change the configuration, and restore it if this node fails
      block:
        - name: Find symbolic links, which a copy replaces with new files
          ansible.builtin.stat: {path: "{{ item.key }}", get_checksum: false}
          loop: "{{ files | dict2items }}"
          register: existing
        - name: Create the new files with the modes of their sources
          ansible.builtin.copy:
            src: "{{ item.item.value }}"
            dest: "{{ item.item.key }}"
            mode: preserve
            force: "{{ item.stat.islnk | default(false) }}"
          loop: "{{ existing.results }}"
          loop_control: {label: "{{ item.item.key }}"}
          register: creations
        # A file keeps its mode, unless every user could write it.
        - name: Copy the files
          ansible.builtin.copy: {src: "{{ item.value }}", dest: "{{ item.key }}", mode: o-w}
          loop: "{{ files | combine(own_file) | dict2items }}"
          register: copies
        - name: Record the time of the copy
          ansible.builtin.command: touch {{ backup }}
          changed_when: false
        - name: Test and reload the load balancer # noqa: command-instead-of-shell
          ansible.builtin.shell: "{{ reload_balancer }}"
          when:
            - files | length > 0
            - >-
              correction | default(false) | bool or unfinished.matched > 0 or creations is changed
              or copies.results | select('changed') | selectattr('item.key', 'in', files) | list | length > 0
          changed_when: true
          register: balancer_reload
        # An interrupted run may have copied the file without reloading it.
        - name: Compare vipward.toml with the running configuration
          ansible.builtin.command: vipward reload --dry-run --json
          when: vipward_config is defined
          changed_when: false
          register: comparison
        - name: Reload vipward
          ansible.builtin.command: vipward reload
          when:
            - comparison is not skipped
            - correction | default(false) | bool or copies.results | last is changed or (comparison.stdout | from_json).changes | length > 0
          changed_when: true
        - name: Wait until it is safe to continue
          ansible.builtin.command: vipward wait --timeout {{ wait_timeout | default('2m') }} {{ options }}
          when: not correction | default(false) | bool
          changed_when: false
        # The other nodes may still be broken, so only this node's own conditions count.
        - name: Wait until the correction works on this node
          ansible.builtin.command: vipward wait --timeout {{ correction_timeout | default('10s') }} --json {{ options }}
          when: correction | default(false) | bool
          register: waited
          vars:
            unmet: "{{ (waited.stdout | from_json).waiting_for }}"
          failed_when: >-
            not waited.stdout
            or unmet | selectattr('condition', 'in', ['daemon', 'reload', 'loaded', 'site']) | list | length > 0
            or unmet | selectattr('condition', 'eq', 'checks') | selectattr('message', 'match', 'check ') | list | length > 0
          changed_when: false
      rescue:
        - name: Restore the files # noqa: command-instead-of-module
          ansible.builtin.shell: tar -tPf {{ backup }} && rm -f {{ files | map('quote') | join(' ') }} && tar -xPf {{ backup }}
          changed_when: true
        - name: Reload the restored files # noqa: command-instead-of-shell
          ansible.builtin.shell: "{{ item }}"
          loop: "{{ ([reload_balancer] if files else []) + (['vipward reload'] if own_file else []) + [finish] }}"
          changed_when: true
        - name: Stop the rollout
          ansible.builtin.fail: {msg: "The rollout failed on {{ inventory_hostname }}, whose files have been restored."}

    - name: Record that this node is finished
      ansible.builtin.shell: set -e; {{ finish }}
      changed_when: false

- name: Confirm a correction
  hosts: vipward
  become: true
  gather_facts: false
  tasks:
    - name: Wait for a healthy cluster
      ansible.builtin.command: vipward wait --timeout {{ wait_timeout | default('2m') }} {{ wait_options | default('') }}
      when: correction | default(false) | bool
      changed_when: false
