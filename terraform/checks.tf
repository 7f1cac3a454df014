# Validates the nodes and addresses against EC2, and reports all problems together, each with its remedy.
# If the subnets already exist, the problems are found at plan time.

# What `vipward check` would refuse in `configuration` at the first boot, as far as names go. The keys are those of vipward's schema.
locals {
  keys = jsondecode(file("${path.module}/templates/keys.json"))
  # Without strings over several lines, and without what stands in braces: neither has keys of a table.
  strings = replace(replace(replace(var.configuration, "\r", ""), "/(?s)\"\"\".*?\"\"\"/", "''"), "/(?s)'''.*?'''/", "''")
  bare    = replace(replace(replace(local.strings, "/(?s)\\{[^{}]*\\}/", "0"), "/(?s)\\{[^{}]*\\}/", "0"), "/(?s)\\{[^{}]*\\}/", "0")
  # What stands before the first table, and then each table: its name, and its keys from the next line on.
  texts = split("\u001e", replace(local.bare, "/(?m)^[ \\t]*\\[{1,2}[ \\t]*([A-Za-z_][A-Za-z0-9_.-]*)[ \\t]*\\]{1,2}[ \\t]*(#.*)?$/", "\u001e$1"))
  tables = [
    for text in slice(local.texts, 1, length(local.texts)) :
    { name = split("\n", text)[0], keys = flatten(regexall("(?m)^[ \\t]*([A-Za-z0-9_-]+)[ \\t]*=", text)) }
  ]
  misspelt = concat(
    [
      for table in local.tables : "configuration: unknown table ${table.name}. Valid tables: ${join(", ", keys(local.keys))}."
      if !contains(keys(local.keys), split(".", table.name)[0])
    ],
    flatten([
      for table in local.tables : [
        for key in table.keys : "configuration: unknown key ${key} in ${table.name}. Valid keys: ${join(", ", local.keys[table.name])}."
        if !contains(local.keys[table.name], key)
      ] if contains(keys(local.keys), table.name)
    ]),
    [
      for key in flatten([for table in local.tables : table.keys if table.name == "cloud"]) :
      "configuration: the module sets ${key} in [cloud]. Remove it." if contains(["provider", "region"], key)
    ],
    flatten([
      for name, group in local.groups : [
        for key in flatten(regexall("(?m)^[ \\t]*([A-Za-z0-9_-]+)[ \\t]*[.=]", group.configuration)) :
        "groups: unknown key ${key} in the configuration of ${name}. Valid keys: ${join(", ", local.keys.groups)}."
        if !contains(local.keys.groups, key)
      ]
    ]),
  )
}

# Of all types that are given. The default one of a witness follows from them.
data "aws_ec2_instance_type" "node" {
  for_each = { for name, node in var.nodes : name => coalesce(node.instance_type, var.instance_type) if node.role == "balancer" || node.instance_type != null }

  instance_type = each.value
}

# Not every availability zone offers every instance type.
data "aws_ec2_instance_type_offerings" "node" {
  count = length(var.nodes) > 0 ? 1 : 0

  location_type = "availability-zone"
  filter {
    name   = "instance-type"
    values = values(local.instance_types)
  }
}

# Where the image is found under a processor, it is for that one.
data "aws_ami_ids" "given" {
  for_each = var.ami_id == null ? {} : { amd64 = "x86_64", arm64 = "arm64" }

  owners             = ["self", "amazon", "aws-marketplace"]
  include_deprecated = true
  filter {
    name   = "image-id"
    values = [var.ami_id]
  }
  filter {
    name   = "architecture"
    values = [each.value]
  }
}

# The machines of the cluster that run now, and those among them whose names are still in `nodes`. The module's `Name` tags are
# "CLUSTER NODE". That excludes most former existing nodes, which may have kept the cluster's tag.
data "aws_instances" "running" {
  for_each = { all = ["* *"], staying = concat(["-"], [for name in keys(var.nodes) : "* ${name}"]) }

  instance_state_names = ["pending", "running"]
  filter {
    name   = "tag:vipward:cluster"
    values = [local.cluster]
  }
  filter {
    name   = "tag:Name"
    values = each.value
  }
}

# Those in autoscaling groups, and among them those that are to be.
data "aws_instances" "healing" {
  for_each = { all = ["* *"], staying = concat(["-"], [for name in var.self_healing : "* ${name}"]) }

  instance_state_names = ["pending", "running"]
  filter {
    name   = "tag:vipward:cluster"
    values = [local.cluster]
  }
  filter {
    name   = "tag:aws:autoscaling:groupName"
    values = ["*"]
  }
  filter {
    name   = "tag:Name"
    values = each.value
  }
}

locals {
  # Existing nodes have the cluster's tag for the rollout's policy, but no apply terminates them.
  existing_ids = [for node in var.existing_nodes : node.instance_id]
  running_ids  = { for kind, found in data.aws_instances.running : kind => setsubtract(found.ids, local.existing_ids) }
  healing_ids  = { for kind, found in data.aws_instances.healing : kind => setsubtract(found.ids, local.existing_ids) }

  # Nodes that an apply would move into an autoscaling group, or out of it.
  turning = length(var.self_healing) + length(local.healing_ids.all) - 2 * length(local.healing_ids.staying)
  leaving = length(local.running_ids.all) - length(local.running_ids.staying)

  zones = { for name in keys(local.roles) : name => data.aws_subnet.node[name].availability_zone }
  # By subnet: a node whose subnet was changed is where it was.
  zone_of = { for name in keys(local.roles) : data.aws_subnet.node[name].id => data.aws_subnet.node[name].availability_zone... }
  # An arbiter's vote is in no zone.
  voters = length(local.roles) + (var.arbiter == null ? 0 : 1)
  quorum = floor(local.voters / 2) + 1
  # A zone whose loss leaves a balancer that cannot get a majority any more.
  fatal_zones = [
    for zone in distinct(values(local.zones)) : zone
    if local.voters - length([for other in values(local.zones) : other if other == zone]) < local.quorum &&
    anytrue([for name in local.balancers : local.zones[name] != zone])
  ]

  vpc_cidrs = distinct(concat([data.aws_vpc.this.cidr_block], [for range in data.aws_vpc.this.cidr_block_associations : range.cidr_block if range.state == "associated"]))

  offered_in = {
    for name, type in local.instance_types : name => sort([
      for index, zone in data.aws_ec2_instance_type_offerings.node[0].locations : zone if data.aws_ec2_instance_type_offerings.node[0].instance_types[index] == type
    ])
  }

  # For each new node: the secondary-ip VIPs that it can own, and the limit of addresses on its interface.
  moving_ips = { for name in keys(var.nodes) : name => [for address in local.secondary_ipv4s : address.ip if contains(address.holders, name)] }
  ip_limits  = merge(local.default_witness_limits, { for name, type in data.aws_ec2_instance_type.node : name => type.maximum_ipv4_addresses_per_interface })
  # Both default types of a witness support two addresses of each family. A former load balancer may have more.
  default_witness_limits = { for name, node in var.nodes : name => 2 if node.role == "witness" && node.instance_type == null }
  # A node needs its primary address, one address for each Elastic IP that is bound to a secondary address, and the VIPs.
  wanted_ips = { for name, ips in local.moving_ips : name => 1 + length(lookup(local.bound, name, [])) + length(ips) }
  # Up to two spare addresses serve later Elastic IPs. One slot stays free, for a later secondary-ip or its preflight.
  reserved_ips = { for name, wanted in local.wanted_ips : name => length(lookup(local.bound, name, [])) + max(0, min(2, local.ip_limits[name] - wanted - 1)) }

  # For which processor the package is, where its name says it.
  package_architecture = try(regex("_(amd64|arm64)\\.deb$", local.enforced_package.url)[0], null)

  problems = concat(
    length(local.running_ids.all) == 0 || local.turning < 2 ? [] : [
      "This apply would replace the instances of ${local.turning} nodes simultaneously, because self_healing changes for them. Change one node per apply, and wait until `vipward status` shows that node as ready. If EC2 is currently replacing an instance, wait until it has finished."
    ],
    local.leaving < 2 ? [] : [
      "${local.leaving} of ${length(local.running_ids.all)} running nodes are no longer in var.nodes, so this apply would terminate them simultaneously. Remove or rename one node per apply, and run vipward-configure on the other nodes after each apply: a cluster accepts one membership change at a time. If you have removed an instance from existing_nodes, remove its tag vipward:cluster."
    ],
    [
      for name, instance in data.aws_instance.existing :
      "${name} (${instance.instance_id}) has no instance profile, so vipward would have no AWS credentials. Attach a profile with `aws ec2 associate-iam-instance-profile`."
      if !try(length(instance.iam_instance_profile) > 0, false)
    ],
    [
      for name, type in data.aws_ec2_instance_type.node :
      "${name} needs up to ${lookup(local.wanted_ips, name, 0)} private IP addresses, but ${type.instance_type} supports only ${type.maximum_ipv4_addresses_per_interface} per network interface. Use a larger instance_type, or fewer VIPs."
      if lookup(local.wanted_ips, name, 0) > type.maximum_ipv4_addresses_per_interface
    ],
    [
      for name, zones in local.offered_in :
      "${name} uses ${local.instance_types[name]}, which EC2 does not offer in ${local.zones[name]}. Choose a different instance_type${length(zones) == 0 ? "" : ", or a subnet in ${join(", ", zones)}"}."
      if !contains(zones, local.zones[name])
    ],
    [
      for name, architecture in local.architectures :
      "${name} uses ${local.instance_types[name]} (${architecture}), but ${var.ami_id} is built for a different architecture. Use an ${architecture} image, or omit ami_id to use Debian's image."
      if var.ami_id == null ? false : length(data.aws_ami_ids.given[architecture].ids) == 0 && length(flatten([for images in data.aws_ami_ids.given : images.ids])) > 0
    ],
    [
      for name, architecture in local.architectures :
      "${name} uses ${local.instance_types[name]} (${architecture}), but the package is built for ${local.package_architecture}. Use the ${architecture} package, or choose ${local.package_architecture} instance types for all nodes."
      if local.package_architecture == null ? false : local.package_architecture != architecture
    ],
    [
      for zone in var.accept_loss_of_zone ? [] : local.fatal_zones :
      "${join(" and ", [for name, other in local.zones : name if other == zone])} are in ${zone}. If that availability zone fails, the remaining nodes have no quorum and cannot take over. Move one of these nodes to a third zone; a witness must not share a load balancer's zone. If only two zones are available, replace the witness with arbiter = { kind = \"s3\" }, or set accept_loss_of_zone = true."
    ],
    length(distinct([for subnet in data.aws_subnet.node : subnet.vpc_id])) < 2 ? [] : [
      "The nodes are in different VPCs (${join(", ", distinct([for name, subnet in data.aws_subnet.node : "${name} in ${subnet.vpc_id}"]))}), but vipward moves VIPs only within one VPC. Choose subnets in the same VPC."
    ],
    [
      for key, address in local.secondary_ips :
      "${key}: ${address.ip} is a secondary-ip, which can move only within one subnet, but ${join(", ", [for name in address.holders : "${name} is in ${data.aws_subnet.node[name].id}"])}. Put these nodes in the same subnet, or ${strcontains(address.ip, ":") ? "use a route for clients in the VPC. No public IPv6 address can move between zones: use DNS or an NLB that follows a group without addresses" : "use a route or an elastic-ip, which can move between zones"}."
      if length(distinct([for name in address.holders : data.aws_subnet.node[name].id])) > 1
    ],
    flatten([
      for key, address in local.secondary_ips : [
        for cidr in distinct(compact([for name in address.holders : strcontains(address.ip, ":") ? lookup(local.ipv6_cidrs, name, "") : data.aws_subnet.node[name].cidr_block])) :
        "${key}: ${address.ip} is not a usable address in the load balancers' subnet, ${cidr}. Choose a free address in that subnet; EC2 reserves the first four and the last."
        if cidrhost("${address.ip}/${split("/", cidr)[1]}", 0) != cidrhost(cidr, 0) || contains([for number in [0, 1, 2, 3, -1] : cidrhost(cidr, number)], address.ip)
      ]
    ]),
    flatten([
      for key, address in local.overlays : [
        for cidr in local.vpc_cidrs :
        "${key}: ${address.destination} is inside the VPC's range, ${cidr}, where EC2 does not allow a route to a single address. Choose a destination outside the VPC, such as 192.168.255.1/32."
        if try(split("/", address.destination)[1] >= split("/", cidr)[1] && cidrhost("${split("/", address.destination)[0]}/${split("/", cidr)[1]}", 0) == cidrhost(cidr, 0), false)
      ]
    ]),
    local.ipv6_problems,
  )

  # A secondary-ip cannot leave its zone.
  groups_in_one_zone = [
    for name, group in local.groups : name
    if length(distinct([for node in keys(group.priority) : local.zones[node]])) == 1 && !contains([for address in group.addresses : address.kind], "secondary-ip")
  ]

  elsewhere = [for name, node in var.nodes : name if aws_network_interface.node[name].subnet_id != node.subnet_id]

  taken_ips = {
    for name, held in local.held_elastic_ip : name => [
      for key, ip in local.recorded[name] :
      "${ip} cannot be a secondary-ip, because the Elastic IP ${key} is bound to it on ${name}. Choose a free address."
      if contains(held, key) && contains([for address in local.secondary_ips : address.ip], ip)
    ]
  }

  # Known only once the interfaces exist, and so apart.
  unbound = [
    for name, keys in local.bound :
    "${name} needs ${length(keys)} secondary private IP addresses, one for each Elastic IP that it can own, but has ${length(local.spare_ips[name])}. Run `aws ec2 assign-private-ip-addresses --network-interface-id ${local.nodes[name].interface_id} --secondary-private-ip-address-count ${length(keys) - length(local.spare_ips[name])}` and apply again."
    if length(keys) > length(local.spare_ips[name])
  ]
  # The number of addresses on the interface while the node owns all its secondary-ip VIPs. It includes unused spare addresses,
  # because EC2 refuses to launch an instance on an interface that has more addresses than its type supports.
  peak_ips = { for name, ips in local.moving_ips : name => length(setunion(local.nodes[name].other_ips, [local.nodes[name].private_ip], ips)) }
  unused_ips = {
    for name in keys(local.peak_ips) : name => sort(setsubtract(
      local.nodes[name].other_ips,
      concat([local.nodes[name].private_ip], local.moving_ips[name], [for ips in local.private_ips : lookup(ips, name, "")]),
    ))
  }
  overfull = [
    for name, peak in local.peak_ips :
    "${name} would have up to ${peak} private IP addresses, but ${local.instance_types[name]} supports only ${local.ip_limits[name]} per network interface. Use a larger instance_type, or release its unused addresses with `aws ec2 unassign-private-ip-addresses --network-interface-id ${local.nodes[name].interface_id} --private-ip-addresses ${join(" ", local.unused_ips[name])}` and apply again."
    if peak > local.ip_limits[name] && local.wanted_ips[name] <= local.ip_limits[name]
  ]
}

check "zones" {
  assert {
    condition     = length(distinct(values(local.zones))) > 1
    error_message = "All nodes are in one availability zone (${join(", ", distinct(values(local.zones)))}), so the cluster tolerates an instance failure but not a zone failure. Use three zones if possible."
  }
  assert {
    condition     = length(distinct(values(local.zones))) == 1 || length(local.groups_in_one_zone) == 0
    error_message = "All load balancers of ${join(" and ", local.groups_in_one_zone)} are in one availability zone, so no standby can take over if that zone fails. Move a load balancer to a different zone."
  }
}

# An interface cannot leave its subnet.
check "subnets" {
  assert {
    condition     = length(local.elsewhere) == 0
    error_message = "Changing subnet_id does not move ${join(" and ", local.elsewhere)}, because a move requires a new instance with a different IP address. Replace one node at a time, and run vipward-configure on the other nodes after each replacement. Terminate the node's instance, and then run: terraform apply -replace='module.vipward.aws_network_interface.node[\"${try(local.elsewhere[0], "")}\"]'"
  }
}

check "package" {
  assert {
    condition     = local.package != null || var.preinstalled
    error_message = "This plan installs no vipward package, so a node whose image lacks vipward will never join the cluster. Set package, or use a released module. If the image and all existing nodes have vipward, set preinstalled = true."
  }
}
