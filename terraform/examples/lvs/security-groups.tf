# The module's own security group allows the heartbeats and the nodes' outbound traffic.
# Each rule is a separate resource, so that editing one rule does not revoke the others.

data "aws_subnet" "first" {
  id = var.subnet_ids[0]
}

resource "aws_security_group" "directors" {
  # checkov:skip=CKV2_AWS_5:The module attaches it to the directors.
  name_prefix = "web-lvs-directors-"
  description = "LVS directors"
  vpc_id      = data.aws_subnet.first.vpc_id

  # EC2 cannot change these attributes, and replacing the group would block traffic to all its instances.
  lifecycle {
    create_before_destroy = true
    ignore_changes        = [description, name, name_prefix, vpc_id]
  }
}

resource "aws_security_group" "servers" {
  name_prefix = "web-lvs-servers-"
  description = "Real servers"
  vpc_id      = data.aws_subnet.first.vpc_id

  # EC2 cannot change these attributes, and replacing the group would block traffic to all its instances.
  lifecycle {
    create_before_destroy = true
    ignore_changes        = [description, name, name_prefix, vpc_id]
  }
}

# If you restrict this rule, also allow the nodes' own public addresses, from which they probe the VIP.
resource "aws_vpc_security_group_ingress_rule" "clients" {
  # checkov:skip=CKV_AWS_260:The site is public.
  security_group_id = aws_security_group.directors.id
  description       = "HTTP from clients"
  ip_protocol       = "tcp"
  from_port         = 80
  to_port           = 80
  cidr_ipv4         = "0.0.0.0/0"

  lifecycle {
    create_before_destroy = true
  }
}

# With full NAT, forwarded connections come from a director's primary address, as the health checks do.
resource "aws_vpc_security_group_ingress_rule" "forwarded" {
  # checkov:skip=CKV_AWS_260:The source is a security group.
  security_group_id            = aws_security_group.servers.id
  referenced_security_group_id = aws_security_group.directors.id
  description                  = "HTTP and health checks from the directors"
  ip_protocol                  = "tcp"
  from_port                    = 80
  to_port                      = 80

  lifecycle {
    create_before_destroy = true
  }
}

# Without this rule, large responses stall if the path to a client has a smaller MTU.
resource "aws_vpc_security_group_ingress_rule" "path_mtu" {
  for_each = { directors = aws_security_group.directors.id, servers = aws_security_group.servers.id }

  security_group_id = each.value
  description       = "ICMP fragmentation needed"
  ip_protocol       = "icmp"
  from_port         = 3 # type
  to_port           = 4 # code
  cidr_ipv4         = "0.0.0.0/0"

  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_egress_rule" "servers" {
  security_group_id = aws_security_group.servers.id
  description       = "Package downloads and other outbound traffic"
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"

  lifecycle {
    create_before_destroy = true
  }
}
