# IPv6. Its resources depend on var.ipv6 and never on the family of a VIP: the IPv6 range of a new VPC is unknown at plan time,
# and so are the VIPs that are derived from it.

resource "aws_vpc_security_group_egress_rule" "ipv6" {
  count = var.ipv6 ? 1 : 0

  security_group_id = aws_security_group.nodes.id
  description       = "All outbound IPv6 traffic"
  ip_protocol       = "-1"
  cidr_ipv6         = "::/0"
  tags              = local.tags
}

# An IPv6 address is unassigned during every move. The reservation keeps EC2 from giving it to an unrelated interface.
resource "aws_ec2_subnet_cidr_reservation" "vip" {
  for_each = { for key, address in local.secondary_ips : key => address if address.reserve }

  subnet_id        = data.aws_subnet.node[each.value.holders[0]].id
  cidr_block       = "${each.value.ip}/${strcontains(each.value.ip, ":") ? 128 : 32}"
  reservation_type = "explicit"
  description      = "vipward ${local.cluster} ${each.key}"
}

locals {
  secondary_ipv4s = { for key, address in local.secondary_ips : key => address if !strcontains(address.ip, ":") }
  secondary_ipv6s = { for key, address in local.secondary_ips : key => address if strcontains(address.ip, ":") }
  ipv6_overlays   = { for key, address in local.overlays : key => address if strcontains(address.destination, ":") }
  ipv6_vips       = merge(local.secondary_ipv6s, local.ipv6_overlays)
  ipv6_holders    = distinct(flatten([for address in local.ipv6_vips : address.holders]))

  # Only of the nodes whose subnet has one.
  ipv6_cidrs = { for name, subnet in data.aws_subnet.node : name => subnet.ipv6_cidr_block if can(cidrhost(subnet.ipv6_cidr_block, 0)) }
  # By load balancer: the IPv6 secondary-ip VIPs that it can own.
  moving_ipv6s = { for name in local.balancers : name => [for address in local.secondary_ipv6s : address.ip if contains(address.holders, name)] }

  ipv6_problems = concat(
    [for key in keys(local.ipv6_vips) : "${key} is an IPv6 VIP. Set ipv6 = true." if !var.ipv6],
    [
      for name in local.ipv6_holders :
      "${name} can own an IPv6 VIP, but its subnet, ${data.aws_subnet.node[name].id}, has no IPv6 range. Add one to the subnet, or choose a dual-stack subnet."
      if !contains(keys(local.ipv6_cidrs), name)
    ],
    [
      for name, type in data.aws_ec2_instance_type.node :
      "${name} needs up to ${1 + length(local.moving_ipv6s[name])} IPv6 addresses, including its own, but ${type.instance_type} supports only ${type.maximum_ipv6_addresses_per_interface} per network interface. Use a larger instance_type, or fewer VIPs."
      if contains(local.ipv6_holders, name) ? 1 + length(local.moving_ipv6s[name]) > coalesce(type.maximum_ipv6_addresses_per_interface, 0) : false
    ],
    flatten([
      for key, address in local.ipv6_overlays : [
        for cidr in distinct(concat([data.aws_vpc.this.ipv6_cidr_block], values(local.ipv6_cidrs))) :
        "${key}: ${address.destination} is inside the VPC's range, ${cidr}, where EC2 allows a route only to a whole subnet. Choose a destination outside the VPC, such as fd12:3456::1/128."
        if try(split("/", address.destination)[1] > 64 && cidrhost("${split("/", address.destination)[0]}/${split("/", cidr)[1]}", 0) == cidrhost(cidr, 0), false)
      ]
    ]),
  )

  # As for IPv4, every address on the interface counts, including those that the module does not use.
  ipv6_limits = merge(local.default_witness_limits, { for name, type in data.aws_ec2_instance_type.node : name => coalesce(type.maximum_ipv6_addresses_per_interface, 0) })
  peak_ipv6s  = { for name in keys(var.nodes) : name => length(setunion(local.nodes[name].ipv6s, lookup(local.moving_ipv6s, name, []))) }
  overfull_ipv6 = [
    for name, peak in local.peak_ipv6s :
    "${name} would have up to ${peak} IPv6 addresses, but ${local.instance_types[name]} supports only ${local.ipv6_limits[name]} per network interface. Use a larger instance_type, or release unused addresses with `aws ec2 unassign-ipv6-addresses --network-interface-id ${local.nodes[name].interface_id} --ipv6-addresses ADDRESS` and apply again."
    if peak > local.ipv6_limits[name]
  ]

  # Known only once the interfaces exist. Terraform gives an interface its own address only when it creates it.
  without_own_ipv6 = [
    for name in local.ipv6_holders :
    "${name} needs an IPv6 address of its own that is not a VIP. Run `aws ec2 assign-ipv6-addresses --network-interface-id ${local.nodes[name].interface_id} --ipv6-address-count 1` and apply again."
    if contains(keys(local.ipv6_cidrs), name) && length(setsubtract(local.nodes[name].ipv6s, [for address in local.secondary_ipv6s : address.ip])) == 0
  ]
}
