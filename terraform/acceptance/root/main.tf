# The root module of the acceptance run. Use ../run, which applies a copy of it and destroys it afterwards.

terraform {
  required_version = ">= 1.11"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100, < 7.0"
    }
  }
}

provider "aws" {
  allowed_account_ids = [var.account]
}

variable "run" {
  description = "The run's ID. The clean-up finds resources by this tag value, or by a name that contains it."
  type        = string
}

variable "account" {
  description = "The account that the user confirmed."
  type        = string
}

variable "zones" {
  description = "Three availability zones that offer the instance types."
  type        = list(string)
}

variable "image" {
  description = "The AMI of the probe instance."
  type        = string
}

variable "public_key" {
  description = "The run's SSH key."
  type        = string
}

variable "ssh_from" {
  description = "The network that may connect to the probe instance with SSH."
  type        = string
}

variable "package" {
  description = "Path of vipward's Debian package, or null for the package of a released module."
  type        = string
  default     = null
}

variable "layout" {
  description = "The key of local.layouts to deploy, or null for no cluster."
  type        = string
  default     = null
}

variable "ipv6" {
  description = "Whether the VPC is dual-stack, which the layout `ipv6` requires."
  type        = bool
  default     = false
}

variable "second_release" {
  description = "Changes a setting and the load balancers' nginx configuration, for the step `rollout`."
  type        = bool
  default     = false
}

locals {
  tags = { "vipward:acceptance" = var.run }
}

output "probe" {
  description = "The probe instance."
  value       = { instance_id = aws_instance.probe.id, public_ip = aws_instance.probe.public_ip }
}

output "network" {
  description = "What the steps and the examples need to know about the VPC."
  value = {
    vpc_id         = aws_vpc.this.id
    gateway_id     = aws_internet_gateway.this.id
    ipv6_cidr      = aws_vpc.this.ipv6_cidr_block
    subnet_ids     = local.subnet_ids
    acl_id         = aws_vpc.this.default_network_acl_id
    admin_id       = aws_security_group.admin.id
    key_name       = aws_key_pair.this.key_name
    clients_id     = aws_security_group.clients.id
    client_rule_id = aws_vpc_security_group_ingress_rule.http.id
  }
}

output "package" {
  description = "The module's `package` variable."
  value       = local.package
}

output "cluster" {
  description = "The deployed cluster, or null."
  value = one([
    for name, cluster in module.cluster : {
      nodes         = cluster.nodes
      vip           = aws_eip.vip[name].public_ip
      allocation_id = aws_eip.vip[name].allocation_id
      private_vips  = [for address in values(local.layouts[name].addresses) : try(address.ip, split("/", address.destination)[0])]
      ipv6          = name == "ipv6" ? local.layouts.ipv6.addresses.secondary.ip : null
      topic_arn     = cluster.alarm_topic_arn
    }
  ])
}
