# What is given, in the form that the other files need.
#
#   main.tf           the nodes and the addresses, as one list each
#   network.tf        interfaces, security group, the way to the EC2 API
#   addresses.tf      elastic IPs and routes, whose holder is vipward's business
#   ipv6.tf           what dual-stack clusters need in addition
#   permissions.tf    a role for each node, with what it needs
#   configuration.tf  vipward.toml and the key, in Parameter Store; what is wrong, before anything is made
#   imds.tf           which users of a machine get its role
#   healing.tf        machines that EC2 replaces by itself
#   alarms.tf         who hears of trouble
#   instances.tf      the machines, and what they run first

data "aws_region" "current" {}
data "aws_partition" "current" {}
data "aws_caller_identity" "current" {}

# Without conditions of its own (those are in checks.tf): with one Terraform would not read it while the
# instance has any pending change, and would plan to replace the security group and the policies.
data "aws_instance" "existing" {
  for_each = var.existing_nodes

  instance_id = each.value.instance_id
}

data "aws_subnet" "node" {
  for_each = local.roles

  id = contains(keys(var.nodes), each.key) ? var.nodes[each.key].subnet_id : data.aws_instance.existing[each.key].subnet_id
}

data "aws_vpc" "this" {
  id = data.aws_subnet.node[keys(local.roles)[0]].vpc_id
}

# What the cluster was at its first apply. Its nodes refuse the heartbeats of any other name, and its parameters, roles and records
# are found by it: so all of these keep the first one, and a later change of `name` renames only what people read.
resource "terraform_data" "first" {
  input = { name = var.name, port = var.port }

  lifecycle {
    ignore_changes = [input]
    precondition {
      condition     = length(local.misspelt) == 0
      error_message = join("\n", local.misspelt)
    }
    postcondition {
      condition     = self.input.port == var.port
      error_message = "The port of cluster ${self.input.name} cannot be changed, because nodes with different ports cannot reach each other. Set port = ${self.input.port}."
    }
  }
}

# When each group was added. vipward's first group determines the reference configuration, so a new group must not take its place.
resource "terraform_data" "group_since" {
  for_each = local.groups

  input = plantimestamp()

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  cluster = terraform_data.first.input.name

  # The provider's next major version renames `name`; `id` is in both.
  region     = data.aws_region.current.id
  arn_prefix = "arn:${data.aws_partition.current.partition}"
  arn_suffix = "${local.region}:${data.aws_caller_identity.current.account_id}"
  tags       = merge(var.tags, { "vipward:cluster" = local.cluster })

  roles = merge(
    { for name, node in var.nodes : name => node.role },
    { for name, node in var.existing_nodes : name => node.role },
  )
  balancers = [for name, role in local.roles : name if role == "balancer"]

  # Of each node: the interface that addresses move to, and what EC2 says of it. Not the instance
  # of a node that is made here: when it is replaced its interface stays, and no file changes.
  nodes = merge(
    {
      for name, node in var.nodes : name => {
        interface_id = aws_network_interface.node[name].id
        private_ip   = aws_network_interface.node[name].private_ip
        other_ips    = aws_network_interface.node[name].private_ips
        ipv6s        = aws_network_interface.node[name].ipv6_addresses
        instance_id  = null
      }
    },
    {
      for name, node in var.existing_nodes : name => {
        interface_id = data.aws_instance.existing[name].network_interface_id
        private_ip   = data.aws_instance.existing[name].private_ip
        other_ips    = data.aws_instance.existing[name].secondary_private_ips
        ipv6s        = data.aws_instance.existing[name].ipv6_addresses
        instance_id  = node.instance_id
      }
    },
  )

  # try() would make the whole map unknown if it contains the ID of a route table that is created in the same apply.
  given_addresses = {
    for name, group in var.groups :
    name => merge([for addresses in [merge({ addresses = null }, group).addresses] : { for place, address in addresses : place => address } if addresses != null]...)
  }

  # As they are given, with what may be left out.
  groups = {
    for name, group in var.groups : name => {
      priority      = { for node, priority in group.priority : node => tonumber(priority) }
      preempt       = tobool(coalesce(try(group.preempt, null), false))
      preempt_delay = try(group.preempt_delay, null)
      seamless      = tobool(coalesce(try(group.seamless, null), false))
      drain         = try(group.drain, null)
      ports         = try([for port in group.ports : tonumber(port)], null)
      probe         = try({ for key, value in group.probe : key => value if value != null }, { url = coalesce(group.probe) }, {})
      configuration = trimspace(try(coalesce(group.configuration), ""))
      addresses = {
        for place, address in local.given_addresses[name] : place => {
          kind = address.kind
          # An IPv6 address has many spellings. This is the one that EC2 uses.
          ip           = try(cidrhost("${address.ip}/128", 0), address.ip, null)
          reserve      = tobool(coalesce(try(address.reserve, null), var.ipv6))
          destination  = try(address.destination, null)
          route_tables = merge([for tables in [merge({ route_tables = null }, address).route_tables] : { for table, id in tables : table => id } if tables != null]...)
        }
      }
    }
  }

  # Oldest first, and those of one apply by name.
  group_order = [for entry in sort([for name in keys(local.groups) : "${terraform_data.group_since[name].input} ${name}"]) : split(" ", entry)[1]]

  # Every address, by "GROUP/ADDRESS", with the balancers that may hold it.
  addresses = merge([
    for group_name, group in local.groups : {
      for name, address in group.addresses : "${group_name}/${name}" => merge(address, { holders = keys(group.priority) })
    }
  ]...)
  elastic_ips   = { for key, address in local.addresses : key => address if address.kind == "elastic-ip" }
  secondary_ips = { for key, address in local.addresses : key => address if address.kind == "secondary-ip" }
  overlays      = { for key, address in local.addresses : key => address if address.kind == "route" }
}
