# A role for each new node. Each node gets what it calls and no more: the bootstrap reads the
# cluster's parameters (and the package, where it is in S3); a balancer moves the addresses of its own groups
# between the balancers of those groups; a witness calls nothing.

resource "aws_iam_role" "node" {
  for_each = var.nodes

  name_prefix          = substr("vipward-${local.cluster}-${each.key}-", 0, 38)
  description          = "Node ${each.key} of the vipward cluster ${local.cluster}"
  assume_role_policy   = data.aws_iam_policy_document.assume.json
  permissions_boundary = var.permissions_boundary
  tags                 = local.tags
}

resource "aws_iam_instance_profile" "node" {
  for_each = var.nodes

  name_prefix = substr("vipward-${local.cluster}-${each.key}-", 0, 38)
  role        = aws_iam_role.node[each.key].name
  tags        = local.tags
}

data "aws_iam_policy_document" "assume" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ec2.${data.aws_partition.current.dns_suffix}"]
    }
  }
}

# Where an instance has no profile, the provider's own error comes beside the sentence of checks.tf.
data "aws_iam_instance_profile" "existing" {
  for_each = var.existing_nodes

  name = data.aws_instance.existing[each.key].iam_instance_profile
}

locals {
  role_names = merge(
    { for name, role in aws_iam_role.node : name => role.name },
    { for name, profile in data.aws_iam_instance_profile.existing : name => profile.role_name },
  )
}

# --- the bootstrap ------------------------------------------------------------------------------

resource "aws_iam_role_policy" "bootstrap" {
  for_each = local.roles

  name   = "vipward-${local.cluster}-${each.key}-bootstrap"
  role   = local.role_names[each.key]
  policy = data.aws_iam_policy_document.bootstrap.json

  # The nodes keep their access to a KMS key if the parameter's postcondition fails.
  depends_on = [aws_ssm_parameter.key]
}

data "aws_iam_policy_document" "bootstrap" {
  statement {
    sid     = "ReadTheConfigurationAndTheKey"
    actions = ["ssm:GetParameters"]
    resources = [
      for name in [local.configuration_parameter, local.key_parameter, local.imds_parameter] :
      "${local.arn_prefix}:ssm:${local.arn_suffix}:parameter/${trimprefix(name, "/")}"
    ]
  }

  dynamic "statement" {
    for_each = local.kms_key_arns
    content {
      sid       = "DecryptTheKey"
      actions   = ["kms:Decrypt"]
      resources = [statement.value]
      # Parameter Store says so for which parameter it decrypts.
      condition {
        test     = "StringEquals"
        variable = "kms:EncryptionContext:PARAMETER_ARN"
        values   = ["${local.arn_prefix}:ssm:${local.arn_suffix}:parameter/${trimprefix(local.key_parameter, "/")}"]
      }
    }
  }

  dynamic "statement" {
    for_each = startswith(try(local.package.url, ""), "s3://") ? [trimprefix(local.package.url, "s3://")] : []
    content {
      sid       = "FetchThePackage"
      actions   = ["s3:GetObject"]
      resources = ["${local.arn_prefix}:s3:::${statement.value}"]
    }
  }
  dynamic "statement" {
    for_each = startswith(try(local.package.url, ""), "s3://") && try(local.package.kms_key_arn, null) != null ? [local.package.kms_key_arn] : []
    content {
      sid       = "DecryptThePackage"
      actions   = ["kms:Decrypt"]
      resources = [statement.value]
      condition {
        test     = "StringEquals"
        variable = "kms:ViaService"
        values   = ["s3.${local.region}.amazonaws.com"] # The same suffix in every partition.
      }
    }
  }
}

# --- people -------------------------------------------------------------------------------------

# What SSM Agent calls for Session Manager and, from version 3.3.40.0, for Run Command.
# AWS's own policy for the agent, AmazonSSMManagedInstanceCore, would also let a node read every
# parameter of the account.
resource "aws_iam_role_policy" "login" {
  for_each = var.session_manager ? var.nodes : {}

  name   = "vipward-${local.cluster}-${each.key}-login"
  role   = aws_iam_role.node[each.key].name
  policy = data.aws_iam_policy_document.login.json
}

data "aws_iam_policy_document" "login" {
  # checkov:skip=CKV_AWS_111:Only UpdateInstanceInformation accepts a resource, the instance, whose ARN is unknown before its launch.
  # checkov:skip=CKV_AWS_356:Only UpdateInstanceInformation accepts a resource, the instance, whose ARN is unknown before its launch.
  statement {
    sid = "LetPeopleIn"
    actions = [
      "ssm:UpdateInstanceInformation",
      "ssmmessages:CreateControlChannel",
      "ssmmessages:CreateDataChannel",
      "ssmmessages:OpenControlChannel",
      "ssmmessages:OpenDataChannel",
    ]
    resources = ["*"]
  }
}

# --- the daemon ---------------------------------------------------------------------------------

resource "aws_iam_role_policy" "daemon" {
  for_each = { for name, kinds in local.held_kinds : name => kinds if length(kinds) > 0 || var.arbiter != null }

  name   = "vipward-${local.cluster}-${each.key}"
  role   = local.role_names[each.key]
  policy = data.aws_iam_policy_document.daemon[each.key].json
}

locals {
  # By balancer: the addresses that it may hold, their kinds, and the balancers that it shares them
  # with. An address is taken from one of those, so both ends of a move are named.
  held = {
    for name in local.balancers : name => { for key, address in local.addresses : key => address if contains(address.holders, name) }
  }
  held_kinds = { for name, addresses in local.held : name => distinct([for address in addresses : address.kind]) }
  sharers    = { for name, addresses in local.held : name => distinct(flatten([for address in addresses : address.holders])) }

  interface_arns = { for name, node in local.nodes : name => "${local.arn_prefix}:ec2:${local.arn_suffix}:network-interface/${node.interface_id}" }
}

data "aws_iam_policy_document" "daemon" {
  for_each = local.held_kinds

  # EC2 knows no resources for these: one sees all or nothing.
  dynamic "statement" {
    for_each = length(each.value) > 0 ? [1] : []
    content {
      sid = "SeeWhoHoldsTheAddresses"
      actions = concat(
        ["ec2:DescribeNetworkInterfaces"],
        contains(each.value, "elastic-ip") ? ["ec2:DescribeAddresses"] : [],
        contains(each.value, "route") ? ["ec2:DescribeRouteTables"] : [],
        # Without it, the preflight cannot detect an interface that has no room for an IPv6 VIP.
        length(local.moving_ipv6s[each.key]) > 0 ? ["ec2:DescribeInstanceTypes"] : [],
      )
      resources = ["*"]
      condition {
        test     = "StringEquals"
        variable = "aws:RequestedRegion"
        values   = [local.region]
      }
    }
  }

  dynamic "statement" {
    for_each = contains(each.value, "elastic-ip") ? [1] : []
    content {
      sid     = "MoveTheElasticIps"
      actions = ["ec2:AssociateAddress", "ec2:DisassociateAddress"]
      resources = concat(
        [for key, address in local.held[each.key] : local.allocations[key].arn if address.kind == "elastic-ip"],
        [for name in local.sharers[each.key] : local.interface_arns[name]],
        [for name, instance in data.aws_instance.existing : instance.arn if contains(local.sharers[each.key], name)],
      )
    }
  }
  # The module's own instances are selected by tag, so that a replacement has its permissions before it boots.
  dynamic "statement" {
    for_each = contains(each.value, "elastic-ip") && length(setintersection(keys(var.nodes), local.sharers[each.key])) > 0 ? [1] : []
    content {
      sid       = "MoveThemToNewMachines"
      actions   = ["ec2:AssociateAddress", "ec2:DisassociateAddress"]
      resources = ["${local.arn_prefix}:ec2:${local.arn_suffix}:instance/*"]
      condition {
        test     = "StringEquals"
        variable = "aws:ResourceTag/vipward:cluster"
        values   = [local.cluster]
      }
    }
  }

  dynamic "statement" {
    for_each = anytrue([for address in local.secondary_ipv4s : contains(address.holders, each.key)]) ? [1] : []
    content {
      sid       = "MoveTheSecondaryAddresses"
      actions   = ["ec2:AssignPrivateIpAddresses", "ec2:UnassignPrivateIpAddresses"]
      resources = [for name in local.sharers[each.key] : local.interface_arns[name]]
    }
  }

  # EC2 cannot reassign an IPv6 address, so the new master first unassigns it from its owner. That can be any load balancer
  # of the subnet, including one that has just left the group.
  dynamic "statement" {
    for_each = length(local.moving_ipv6s[each.key]) > 0 ? [1] : []
    content {
      sid       = "AssignIpv6Addresses"
      actions   = ["ec2:AssignIpv6Addresses"]
      resources = [local.interface_arns[each.key]]
    }
  }
  dynamic "statement" {
    for_each = length(local.moving_ipv6s[each.key]) > 0 ? [1] : []
    content {
      sid       = "UnassignIpv6Addresses"
      actions   = ["ec2:UnassignIpv6Addresses"]
      resources = [for name in local.balancers : local.interface_arns[name] if data.aws_subnet.node[name].id == data.aws_subnet.node[each.key].id]
    }
  }

  dynamic "statement" {
    for_each = contains(each.value, "route") ? [1] : []
    content {
      sid     = "MoveTheRoutes"
      actions = ["ec2:ReplaceRoute"]
      resources = distinct([
        for id in flatten([for address in local.held[each.key] : values(address.route_tables)]) :
        "${local.arn_prefix}:ec2:${local.arn_suffix}:route-table/${id}"
      ])
    }
  }

  dynamic "statement" {
    for_each = local.bucket == null ? [] : [1]
    content {
      sid       = "ReadAndWriteTheArbitersRecords"
      actions   = ["s3:GetObject", "s3:PutObject"]
      resources = ["${local.arn_prefix}:s3:::${local.bucket}/${local.cluster}/*"]
    }
  }
  dynamic "statement" {
    for_each = local.bucket == null ? [] : [1]
    content {
      # Without it S3 does not tell that there is no record yet.
      sid       = "SeeThatThereIsNoRecordYet"
      actions   = ["s3:ListBucket"]
      resources = ["${local.arn_prefix}:s3:::${local.bucket}"]
    }
  }
  dynamic "statement" {
    for_each = local.bucket == null ? [] : local.arbiter_kms_key_arns
    content {
      sid       = "EncryptTheArbitersRecords"
      actions   = ["kms:Decrypt", "kms:GenerateDataKey"]
      resources = [statement.value]
    }
  }
  dynamic "statement" {
    for_each = local.table == null ? [] : [1]
    content {
      sid       = "ReadAndWriteTheArbitersRecords"
      actions   = ["dynamodb:GetItem", "dynamodb:PutItem"]
      resources = ["${local.arn_prefix}:dynamodb:${local.arn_suffix}:table/${local.table}"]
    }
  }
  dynamic "statement" {
    for_each = local.table == null ? [] : local.arbiter_kms_key_arns
    content {
      sid       = "DecryptTheArbitersTable"
      actions   = ["kms:Decrypt"]
      resources = [statement.value]
      condition {
        test     = "StringEquals"
        variable = "kms:ViaService"
        values   = ["dynamodb.${local.region}.amazonaws.com"] # The same suffix in every partition.
      }
    }
  }
}
