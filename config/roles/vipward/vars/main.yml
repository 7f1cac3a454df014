# The output of files/inspect-package, which tasks/validate_package.yml runs.
vipward_inspected: "{{ vipward_inspection.stdout | from_json }}"

# These are evaluated when they are used, after tasks/lvs.yml has read the configuration and the node's addresses.
vipward_settings: "{{ vipward_shown.stdout | default('{}') | from_json }}"
vipward_node_names: "{{ vipward_settings.nodes | map(attribute='name') | list }}"
vipward_node_name: >-
  {%- set matches = [] -%}
  {%- for node in vipward_settings.nodes if node.links | map('split', ':') | map('first') | intersect(vipward_addresses.stdout.split()) -%}
  {{ matches.append(node.name) or '' }}
  {%- endfor -%}
  {{ vipward_settings.node if vipward_settings.node != 'auto' else matches[0] if matches | length == 1 else inventory_hostname }}
vipward_lvs_group: >-
  {{ vipward_settings.groups | selectattr('name', '==', vipward_settings.lvs.group | default(vipward_settings.groups[0].name)) | first }}
vipward_is_director: "{{ 'lvs' in vipward_settings and vipward_node_name in vipward_lvs_group.priority }}"
vipward_sysctls: "{{ lookup('ansible.builtin.template', 'lvs-sysctls.conf.j2') }}"
