# What a node is like, now and when it is replaced. A change of it replaces nobody: else an apply would
# stop all nodes at once.
resource "aws_launch_template" "node" {
  for_each = var.nodes

  name_prefix            = "${local.cluster}-${each.key}-"
  update_default_version = true
  image_id               = var.ami_id == null ? data.aws_ami.debian[each.key].id : var.ami_id
  instance_type          = local.instance_types[each.key]
  key_name               = var.key_name
  user_data              = local.packed_user_data[each.key]
  tags                   = local.tags

  iam_instance_profile {
    name = aws_iam_instance_profile.node[each.key].name
  }

  # Of a node that heals itself. Others get both below.
  dynamic "network_interfaces" {
    for_each = contains(var.self_healing, each.key) ? [aws_network_interface.node[each.key].id] : []
    content {
      device_index          = 0
      network_interface_id  = network_interfaces.value
      delete_on_termination = false
    }
  }
  dynamic "block_device_mappings" {
    for_each = contains(var.self_healing, each.key) ? [data.aws_ami.healing[each.key].root_device_name] : []
    content {
      device_name = block_device_mappings.value
      ebs {
        delete_on_termination = true
        encrypted             = true
        volume_size           = var.volume_size
        volume_type           = "gp3"
      }
    }
  }

  dynamic "tag_specifications" {
    for_each = contains(var.self_healing, each.key) ? ["volume"] : []
    content {
      resource_type = tag_specifications.value
      tags          = local.healing_tags[each.key]
    }
  }

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  lifecycle {
    precondition {
      condition     = length(trim(local.packed_user_data[each.key], "=")) <= local.most_user_data
      error_message = "The compressed user data of ${each.key} is about ${floor(length(local.packed_user_data[each.key]) * 3 / 4)} bytes, but EC2 allows at most 16384. Shorten setup, or make it download larger files."
    }
  }
}

resource "aws_instance" "node" {
  # checkov:skip=CKV_AWS_79:The launch template takes IMDSv2 only.
  # checkov:skip=CKV_AWS_126:vipward has metrics of its own; detailed monitoring costs, and tells nothing more.
  # checkov:skip=CKV_AWS_135:Every present type is, and older ones refuse the setting.
  # checkov:skip=CKV2_AWS_41:The launch template has it.
  for_each = { for name, node in var.nodes : name => node if !contains(var.self_healing, name) }

  tags = merge(local.tags, { Name = "${var.name} ${each.key}" })

  # The same as in the template. Without it, the provider reads the compressed bytes into `user_data`, which a saved plan cannot hold.
  user_data_base64 = local.packed_user_data[each.key]

  launch_template {
    id      = aws_launch_template.node[each.key].id
    version = "$Latest"
  }

  network_interface {
    device_index         = 0
    network_interface_id = aws_network_interface.node[each.key].id
  }

  # Not in the template, which would have to know the name that the image gives to its first disk.
  root_block_device {
    encrypted   = true
    volume_size = var.volume_size
    volume_type = "gp3"
    tags        = merge(local.tags, { Name = "${var.name} ${each.key}" })
  }

  # The provider takes the script that came by the template for another one at each plan, and would stop all nodes to write it.
  lifecycle {
    ignore_changes = [launch_template, user_data, user_data_base64]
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

locals {
  # A released module has packages.json, which names that release's package for each architecture.
  released = { for architecture, package in try(jsondecode(file("${path.module}/packages.json")), {}) : architecture => package if !(var.preinstalled && local.may_have_vipward) }
  package  = var.package != null ? var.package : try(merge(local.released[try(values(local.architectures)[0], "amd64")], { kms_key_arn = null }), null)
  # Only a node can tell whether its image has vipward. If it does, the release's package must not replace it.
  may_have_vipward = var.ami_id != null || length(var.nodes) == 0
  enforced_package = local.may_have_vipward ? var.package : local.package

  # The witness has the processor of the balancers, so that one package serves all. Accounts on the Free plan cannot launch nano types.
  arm            = [for name, type in data.aws_ec2_instance_type.node : name if contains(type.supported_architectures, "arm64")]
  smallest       = anytrue([for name in local.arm : var.nodes[name].role == "balancer"]) ? "t4g.micro" : "t3.micro"
  instance_types = { for name, node in var.nodes : name => node.role == "witness" ? coalesce(node.instance_type, local.smallest) : coalesce(node.instance_type, var.instance_type) }
  architectures  = { for name, type in local.instance_types : name => contains(local.arm, name) || type == "t4g.micro" ? "arm64" : "amd64" }

  bootstrap = replace(file("${path.module}/templates/vipward-configure.py"), "@SETTINGS@", jsonencode({
    region        = local.region
    dns_suffix    = data.aws_partition.current.dns_suffix
    configuration = local.configuration_parameter
    key           = local.key_parameter
    imds          = local.imds_parameter
  }))
  bootstraps = {
    full           = local.bootstrap
    without_repair = replace(local.bootstrap, "/(?m)^# --- automatic repair(?s:.*?)^# ---.*$|^.*_pull_access\\(.*$/", "")
  }
  # Without docstrings, comments and blank lines, and indented with tabs, to leave room for `setup`.
  bare_bootstraps = {
    for kind, text in local.bootstraps :
    kind => replace(replace(replace(text, "/(?ms)^( *)\"{3}[A-Z].*?\"{3}$/", "$${1}pass"), "/(?m)^ *(# .*)?\\n|  # .*$/", ""), "    ", "\t")
  }
  # Also without type annotations, a default argument, and the spaces around operators. The first group skips strings.
  python_string = "(\"{3}(?s:.*?)\"{3}|\"(?:[^\"\\\\\\n]|\\\\.)*\")"
  compact_bootstraps = {
    for kind, text in local.bare_bootstraps : kind => replace(
      text, "/${local.python_string}| -> .*(:)|: (?:str\\b|(?:list|dict)\\[[a-z\\[, ]*\\]+)|, check=False| ?([=!|+:]?=|[,:+|]) /", "$1$2$3"
    )
  }

  bare_user_data = templatefile("${path.module}/templates/user-data.sh.tftpl", { bootstrap = local.bootstrap, setup = [], first_boot = false, login = false, tools = true })
  user_data = {
    for name, node in var.nodes : name => templatefile("${path.module}/templates/user-data.sh.tftpl", {
      bootstrap  = local.compact_bootstraps.full
      first_boot = true
      login      = var.session_manager
      tools      = node.role == "balancer"
      # A root module with CRLF line ends has them in its heredocs too.
      setup = compact([for script in [node.role == "balancer" ? var.setup : "", node.setup] : trimspace(replace(script, "\r\n", "\n"))])
    })
  }

  # EC2 takes 16384 bytes, which are so many characters in base64 without padding. cloud-init unpacks what is longer.
  most_user_data = 21846
  full_user_data = { for name, text in local.user_data : name => length(base64encode(text)) <= local.most_user_data ? base64encode(text) : base64gzip(text) }

  # A long `setup` that release 0.2.0 accepted may fit only without the code for automatic repair.
  uses_repair = can(regex("[\"']pull[\"']", var.configuration))
  packed_user_data = {
    for name, full in local.full_user_data : name => length(trim(full, "=")) <= local.most_user_data || local.uses_repair ? full : base64gzip(
      replace(local.user_data[name], local.compact_bootstraps.full, local.compact_bootstraps.without_repair)
    )
  }
}
