output "elastic_ips" {
  description = "The `ip` and `allocation_id` of each Elastic IP that fails over, by \"GROUP/ADDRESS\"."
  value       = { for key, allocation in local.allocations : key => { ip = allocation.ip, allocation_id = allocation.id } }
}

output "nodes" {
  description = "For each node: `private_ip`, `interface_id`, `instance_id` (null with self-healing), `zone`, `role_name` and `public_ip` (the node's own Elastic IP, or null)."
  value = {
    for name, node in local.nodes : name => {
      private_ip   = node.private_ip
      interface_id = node.interface_id
      instance_id  = try(aws_instance.node[name].id, node.instance_id)
      zone         = try(local.zone_of[aws_network_interface.node[name].subnet_id][0], local.zones[name])
      role_name    = local.role_names[name]
      public_ip    = try(aws_eip.own[name].public_ip, null)
    }
  }
}

output "next_steps" {
  description = "Commands to log in, show the status, switch over and roll out a change. Re-export it from your root module, and run `terraform output -raw next_steps`."
  value = templatefile("${path.module}/templates/next-steps.tftpl", {
    region          = local.region
    groups          = keys(local.groups)
    session_manager = var.session_manager
    rollout         = "${path.module}/rollout"
    key_name        = var.key_name
    nodes = {
      for name in keys(var.nodes) : name => {
        instance_id = try(aws_instance.node[name].id, "$(aws ec2 describe-network-interfaces --region ${local.region} --network-interface-ids ${local.nodes[name].interface_id} --query 'NetworkInterfaces[0].Attachment.InstanceId' --output text)")
        ip          = try(aws_eip.own[name].public_ip, local.nodes[name].private_ip)
      }
    }
  })
}

output "security_group_id" {
  description = "The security group for traffic between nodes. Attach it to existing nodes."
  value       = aws_security_group.nodes.id
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = local.configuration
}

output "alarm_topic_arn" {
  description = "ARN of the SNS topic for alarms, if `alarms` is set."
  value       = local.alarm_topic
}

output "bootstrap" {
  description = "Script that configures an existing instance as a node. It contains no secrets."
  value       = local.bare_user_data
}

output "key_parameter" {
  description = "Name of the parameter that contains the cluster key."
  value       = local.key_parameter
}

output "kms_key_arn" {
  description = "ARN of the KMS key with which to store a rotated cluster key. It is null if only `key_parameter` is set."
  value       = one(local.kms_key_arns)
}
