# What moves. Terraform makes these and lets vipward say where they are: after a failover a plan is
# empty, and no apply moves an address back.

resource "aws_eip" "moving" {
  # checkov:skip=CKV2_AWS_19:It is attached by vipward, to whichever node leads.
  for_each = { for key, address in local.elastic_ips : key => address if !contains(keys(var.allocation_ids), key) }

  domain = "vpc"
  tags   = merge(local.tags, { Name = "${var.name} ${each.key}" })

  # vipward makes the first association, and every later one.
  lifecycle {
    ignore_changes = [associate_with_private_ip, instance, network_interface]
  }
}

# When an elastic IP came to the cluster.
resource "terraform_data" "since" {
  for_each = local.elastic_ips

  input = plantimestamp()

  lifecycle {
    ignore_changes = [input]
  }
}

data "aws_eip" "existing" {
  for_each = var.allocation_ids

  id = each.value
}

locals {
  allocations = merge(
    { for key, address in aws_eip.moving : key => { id = address.allocation_id, ip = address.public_ip, arn = address.arn } },
    { for key, address in data.aws_eip.existing : key => { id = address.id, ip = address.public_ip, arn = address.arn } },
  )
}

# --- the private address of each Elastic IP -----------------------------------------------------

# Changing the private address of a serving Elastic IP interrupts its traffic, so each binding is recorded, and the next plan reads it
# back. The record cannot be in the state, because a resource cannot refer to its own earlier value to find the free addresses.
resource "aws_ssm_parameter" "bindings" {
  # checkov:skip=CKV2_AWS_34:Private addresses are not secret.
  for_each = local.elastic_ip_holders

  name           = "${local.bindings_path}/${each.key}"
  description    = "The private address of each Elastic IP on ${each.key}. Only Terraform uses this record."
  type           = "String"
  insecure_value = jsonencode(merge({ for key in local.on_primary[each.key] : key => "primary" }, local.bindings[each.key]))
  tier           = "Intelligent-Tiering"
  tags           = local.tags

  lifecycle {
    precondition {
      condition     = length(local.taken_ips[each.key]) == 0
      error_message = join("\n", local.taken_ips[each.key])
    }
  }
}

# Unlike a read by name, this succeeds before the first record exists.
data "aws_ssm_parameters_by_path" "bindings" {
  count = length(local.elastic_ips) > 0 ? 1 : 0

  path = local.bindings_path
}

locals {
  bindings_path      = "/vipward/${local.cluster}/bindings"
  elastic_ip_holders = toset(flatten([for address in local.elastic_ips : address.holders]))

  binding_records = merge([for found in data.aws_ssm_parameters_by_path.bindings : zipmap(found.names, nonsensitive(found.values))]...)
  recorded        = { for name in local.elastic_ip_holders : name => jsondecode(lookup(local.binding_records, "${local.bindings_path}/${name}", "{}")) }

  # Oldest first, and those of one apply by name. A cluster from release 0.4.0 or earlier has no records, and is bound in this order.
  since           = { for key in keys(local.elastic_ips) : key => terraform_data.since[key].input }
  by_age          = [for entry in sort([for key, since in local.since : "${since} ${key}"]) : split(" ", entry)[1]]
  held_elastic_ip = { for name in local.elastic_ip_holders : name => [for key in local.by_age : key if contains(local.elastic_ips[key].holders, name)] }

  # EC2 binds one Elastic IP to each private address. A node's first Elastic IP gets the primary address if it was added alone,
  # unless the node's own Elastic IP is bound there.
  recorded_on_primary = { for name, held in local.held_elastic_ip : name => [for key in held : key if lookup(local.recorded[name], key, "") == "primary"] }
  new_on_primary = {
    for name, held in local.held_elastic_ip : name => [
      for first in [held[0]] : first
      if !contains(keys(local.recorded[name]), first) && length([for key in held : key if local.since[key] == local.since[first]]) == 1
    ]
  }
  on_primary = {
    for name, recorded in local.recorded_on_primary :
    name => var.api_access == "own-address" ? [] : length(recorded) > 0 ? recorded : local.new_on_primary[name]
  }
  # The Elastic IPs that need a secondary address.
  bound = { for name, held in local.held_elastic_ip : name => [for key in held : key if !contains(local.on_primary[name], key)] }

  # A load balancer's own secondary addresses. They exclude the VIPs, so that a failover does not change the list.
  spare_ips = {
    for name in local.elastic_ip_holders : name => sort(setsubtract(
      local.nodes[name].other_ips,
      concat([local.nodes[name].private_ip], [for address in local.secondary_ips : address.ip]),
    ))
  }

  # A binding lasts while the interface has its address. The other Elastic IPs get the free addresses, as far as those suffice.
  lasting_bindings = {
    for name, recorded in local.recorded :
    name => { for key, ip in recorded : key => ip if contains(local.bound[name], key) && contains(local.spare_ips[name], ip) }
  }
  to_bind  = { for name, lasting in local.lasting_bindings : name => [for key in local.bound[name] : key if !contains(keys(lasting), key)] }
  free_ips = { for name, lasting in local.lasting_bindings : name => [for ip in local.spare_ips[name] : ip if !contains(values(lasting), ip)] }
  bindings = {
    for name, free in local.free_ips :
    name => merge(local.lasting_bindings[name], { for index, key in local.to_bind[name] : key => free[index] if index < length(free) })
  }

  # The same by Elastic IP, and then by load balancer.
  private_ips = {
    for key, address in local.elastic_ips :
    key => { for name in address.holders : name => local.bindings[name][key] if contains(keys(local.bindings[name]), key) }
  }
}

# --- routes -------------------------------------------------------------------------------------

locals {
  routes = merge([
    for key, address in local.overlays : {
      for table, id in address.route_tables : "${key}/${table}" => { table = id, address = address }
    }
  ]...)

  # Each group's addresses, with keys that sort the route tables by age.
  ordered_addresses = {
    for group_name, group in local.groups : group_name => {
      for name, address in group.addresses : name => merge(address, {
        route_tables = {
          for table, id in address.route_tables : "${terraform_data.route_since["${group_name}/${name}/${table}"].input} ${table}" => id
          if address.kind == "route"
        }
      })
    }
  }
}

# When each route was added. vipward refuses to reload a VIP whose first route table has changed, so a new table must come last.
resource "terraform_data" "route_since" {
  for_each = local.routes

  input = plantimestamp()

  lifecycle {
    ignore_changes = [input]
  }
}

resource "aws_route" "overlay" {
  for_each = local.routes

  route_table_id              = each.value.table
  destination_cidr_block      = can(cidrnetmask(each.value.address.destination)) ? each.value.address.destination : null
  destination_ipv6_cidr_block = strcontains(each.value.address.destination, ":") ? each.value.address.destination : null
  destination_prefix_list_id  = startswith(each.value.address.destination, "pl-") ? each.value.address.destination : null
  # A route must lead somewhere from the start. Which balancer it is does not matter.
  network_interface_id = local.nodes[each.value.address.holders[0]].interface_id

  lifecycle {
    ignore_changes = [network_interface_id]
  }
}
