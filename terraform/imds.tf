# Restricts the instance metadata service (IMDS) on new nodes, because the node's role can read the cluster key.
# The script is in Parameter Store, so it takes no user data from `setup`, and a rollout can change the users.

locals {
  imds_parameter = "/vipward/${local.cluster}/imds"
}

resource "aws_ssm_parameter" "imds" {
  # checkov:skip=CKV2_AWS_34:The script has no secret.
  count = length(var.nodes) > 0 ? 1 : 0

  name        = local.imds_parameter
  description = "Script that restricts IMDS on the nodes of the vipward cluster ${local.cluster}"
  type        = "String"
  value = trimspace(templatefile("${path.module}/templates/imds.sh.tftpl", {
    users = setunion(["root", "vipward", "ec2-instance-connect"], var.imds_users)
  }))
  tags = local.tags
}
