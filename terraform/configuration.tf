# The same vipward.toml for every node, and the key. Both are in Parameter Store, not in user data:
# a changed configuration replaces and stops no instance, and the key is in no state and no plan.

locals {
  seamless = anytrue([for group in local.groups : group.seamless])

  configuration_parameter = "/vipward/${local.cluster}/configuration"
  key_parameter           = coalesce(var.key_parameter, "/vipward/${local.cluster}/key")

  # TOML allows a table only once, so the module's keys go into the [cloud] table of `configuration` if there is one.
  cloud        = "[cloud]\nprovider = \"aws\"\nregion   = \"${local.region}\""
  cloud_header = "/(?m)^[ \\t]*\\[[ \\t]*cloud[ \\t]*\\].*$/"

  # The host of a probe's URL may be "{NAME}", for the group's address of that name.
  vips = merge(
    { for key, allocation in local.allocations : key => allocation.ip },
    { for key, address in local.secondary_ips : key => address.ip },
    { for key, address in local.overlays : key => split("/", address.destination)[0] },
  )
  vip_hosts = { for key, ip in local.vips : key => strcontains(ip, ":") ? "[${ip}]" : ip }
  probes = {
    for name, group in local.groups : name => merge(group.probe, {
      for parts in regexall("^(\\w+://)\\{(.*?)\\}(.*)$", try(group.probe.url, "")) : "url" => "${parts[0]}${local.vip_hosts["${name}/${parts[1]}"]}${parts[2]}"
    })
  }

  configuration = templatefile("${path.module}/templates/vipward.toml.tftpl", {
    cluster       = local.cluster
    port          = var.port
    nodes         = { for name, role in local.roles : name => merge(local.nodes[name], { role = role }) }
    groups        = [for name in local.group_order : merge(local.groups[name], { name = name, probe = local.probes[name], addresses = local.ordered_addresses[name] })]
    allocations   = local.allocations
    private_ips   = local.private_ips
    cloud         = contains(local.tables[*].name, "cloud") ? null : local.cloud
    arbiter       = var.arbiter == null ? null : merge(var.arbiter, { bucket = local.bucket, table = local.table })
    configuration = trimspace(replace(local.with_alarms, local.cloud_header, local.cloud))
  })
  # Addresses that vipward puts into the kernel take two capabilities, which the unit lacks. LVS and seamless moves take
  # one of them.
  kernel_addresses = (
    length(local.secondary_ips) + length(local.overlays) + length(flatten([for ips in local.private_ips : keys(ips)])) > 0 ||
    anytrue([for table in local.tables : split(".", table.name)[0] == "lvs"]) || local.seamless
  )

  # The primary addresses of the interfaces between which a private address moves.
  secondary_ip_nodes = distinct(flatten([for address in local.secondary_ips : [for name in address.holders : local.nodes[name].private_ip]]))
}

resource "aws_ssm_parameter" "configuration" {
  # checkov:skip=CKV2_AWS_34:vipward.toml has no secret; the key is another parameter, and encrypted.
  name        = local.configuration_parameter
  description = "What vipward-configure makes a node of the cluster ${local.cluster} from: JSON, gzip, base64"
  type        = "String"
  # Packed, since Parameter Store refuses "{{", which vipward's configuration may have.
  value = base64gzip(jsonencode({
    configuration      = local.configuration
    kernel_addresses   = local.kernel_addresses
    package            = local.enforced_package == null ? null : { url = local.enforced_package.url, sha256 = local.enforced_package.sha256 }
    default_packages   = local.released
    secondary_ip_nodes = local.secondary_ip_nodes
  }))
  tier = "Intelligent-Tiering"
  tags = local.tags

  lifecycle {
    precondition {
      condition     = length(local.problems) == 0
      error_message = join("\n", local.problems)
    }
    precondition {
      condition     = length(concat(local.unbound, local.overfull, local.overfull_ipv6, local.without_own_ipv6)) == 0
      error_message = join("\n", concat(local.unbound, local.overfull, local.overfull_ipv6, local.without_own_ipv6))
    }
  }

  # No node may get a binding that is not recorded.
  depends_on = [aws_ssm_parameter.bindings]
}

# --- the key ------------------------------------------------------------------------------------

locals {
  makes_kms_key = var.key_parameter == null && var.kms_key_arn == false
  kms_key_arns  = local.makes_kms_key ? [aws_kms_key.key[0].arn] : var.kms_key_arn == false ? [] : [var.kms_key_arn]
}

# AWS's key for Parameter Store decrypts for everyone who may read the parameter, such as any instance with the policy
# AmazonSSMManagedInstanceCore. This key has the default key policy, so it decrypts only for those whom IAM allows.
resource "aws_kms_key" "key" {
  # checkov:skip=CKV_AWS_7:Rotation would raise the price, and not encrypt the parameter again.
  # checkov:skip=CKV2_AWS_64:The default key policy leaves access to IAM.
  count = local.makes_kms_key ? 1 : 0

  description = "Encrypts the key of the vipward cluster ${local.cluster}"
  tags        = local.tags

  # Deletes the key last, after the parameter's postcondition has shown that the key is no longer in use.
  lifecycle {
    create_before_destroy = true
  }
}

# 64 letters and digits: 381 bits, from AWS's random numbers. It exists while Terraform runs.
ephemeral "aws_secretsmanager_random_password" "key" {
  count = var.key_parameter == null ? 1 : 0

  password_length     = 64
  exclude_punctuation = true
}

# Written once: every plan makes another key, and only a new version would store it. Any other change
# would send an empty one, which Parameter Store refuses. Encrypting the same key again would not protect it either, because
# the parameter's earlier versions stay readable.
resource "aws_ssm_parameter" "key" {
  count = var.key_parameter == null ? 1 : 0

  name             = local.key_parameter
  description      = "Key of the vipward cluster ${local.cluster}: who has it commands the cluster"
  type             = "SecureString"
  value_wo         = base64encode(ephemeral.aws_secretsmanager_random_password.key[0].random_password)
  value_wo_version = 1
  key_id           = one(local.kms_key_arns)
  tags             = local.tags

  lifecycle {
    ignore_changes = [description, key_id]

    # An alias is accepted, because it names either AWS's key or an operator's key. The module's key has none.
    postcondition {
      condition     = strcontains(self.key_id, "alias/") || endswith(one(local.kms_key_arns), self.key_id)
      error_message = "The cluster key is encrypted with the KMS key ${self.key_id}, so the nodes would be unable to read it after this apply. Keep that KMS key, or first encrypt the parameter with the new one: aws ssm put-parameter --overwrite --type SecureString --key-id NEW_KMS_KEY_ARN --name ${local.key_parameter} --value \"$(aws ssm get-parameter --with-decryption --query Parameter.Value --output text --name ${local.key_parameter})\""
    }
  }
}
