# Nodes that EC2 replaces by itself. An autoscaling group of one machine has no choice of places: the newcomer takes the node's own
# interface, with its addresses, so that no file changes, and proves itself to the others before it may lead.

resource "aws_autoscaling_group" "node" {
  for_each = var.self_healing

  name_prefix        = "vipward-${local.cluster}-${each.key}-"
  min_size           = 1
  max_size           = 1
  availability_zones = [local.zones[each.key]]
  health_check_type  = "EC2"
  # The first attempts fail while a former machine still has the interface.
  wait_for_capacity_timeout = "15m"

  launch_template {
    id      = aws_launch_template.node[each.key].id
    version = "$Latest"
  }

  dynamic "tag" {
    for_each = local.healing_tags[each.key]
    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }

  # What the first boot needs.
  depends_on = [
    aws_eip.own,
    aws_iam_role_policy.alarms,
    aws_iam_role_policy.bootstrap,
    aws_iam_role_policy.daemon,
    aws_iam_role_policy.login,
    aws_ssm_parameter.configuration,
    aws_ssm_parameter.imds,
    aws_ssm_parameter.key,
    aws_vpc_endpoint.api,
    aws_vpc_security_group_egress_rule.all,
    aws_vpc_security_group_egress_rule.ipv6,
    aws_vpc_security_group_ingress_rule.endpoints,
  ]
}

# The provider does not add its default tags to what Auto Scaling creates.
data "aws_default_tags" "provider" {}

locals {
  healing_tags = { for name in var.self_healing : name => merge(data.aws_default_tags.provider.tags, local.tags, { Name = "${var.name} ${name}" }) }
}

# How the image calls its first disk.
data "aws_ami" "healing" {
  # checkov:skip=CKV_AWS_386:The image is selected by its ID, and may be shared by any account.
  for_each = var.self_healing

  include_deprecated = true
  filter {
    name   = "image-id"
    values = [var.ami_id == null ? data.aws_ami.debian[each.key].id : var.ami_id]
  }
}
