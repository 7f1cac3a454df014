# Three instances that run already become the cluster, and an elastic IP that exists becomes the
# address that moves. Terraform makes permissions, the key, the configuration; you run one script:
#
#   terraform apply
#   for host in lb-a lb-b witness; do terraform output -raw bootstrap | ssh $host sudo bash; done

terraform {
  required_version = ">= 1.11"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100, < 7.0"
    }
  }
}

provider "aws" {}

variable "instance_ids" {
  description = "The instances lb-a, lb-b and witness. Each needs an instance profile."
  type        = object({ lb-a = string, lb-b = string, witness = string })
}

variable "allocation_id" {
  description = "Allocation ID of the Elastic IP that currently serves clients."
  type        = string
}

variable "package" {
  description = "URL and SHA-256 checksum of vipward's Debian package."
  type        = object({ url = string, sha256 = string })
}

module "vipward" {
  source = "../.."

  name = "shop"
  existing_nodes = {
    lb-a    = { instance_id = var.instance_ids.lb-a }
    lb-b    = { instance_id = var.instance_ids.lb-b }
    witness = { instance_id = var.instance_ids.witness, role = "witness" }
  }
  groups = {
    shop = {
      priority  = { lb-a = 100, lb-b = 100 }
      addresses = { public = { kind = "elastic-ip" } }

      # The standby accepts the connections that the master would refuse.
      seamless = true
      ports    = [80, 443]
    }
  }
  allocation_ids = { "shop/public" = var.allocation_id }
  package        = var.package

  # Their VPC has interface endpoints for EC2 and SSM: without the elastic IP a balancer reaches the APIs by them.
  api_access = "network"

  configuration = <<-TOML
    [[checks]]
    name     = "haproxy-responds"
    http     = "http://127.0.0.1:8404/healthz"    # HAProxy's monitor-uri; see README.md
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name     = "haproxy"
    unit     = "haproxy.service"
    grace    = "2s"    # an exit is detected immediately; a restart within this time causes no failover
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [consistency]
    files    = [
      "/etc/haproxy/**/*",
      # Keys and server certificates, which each node may renew separately.
      "!/etc/haproxy/{ssl,certs}/**",
      "!/etc/haproxy/**/*.{key,pem,crt,cer,csr,der,ocsp,p12,pfx}",
      # Program binaries, which differ while the nodes are being patched.
      "!/etc/haproxy/**/{*_*.so,*.so.[0-9]*}",
      # Editor, backup and package leftovers, except in directories that are included whole.
      "!/etc/haproxy/**/.{*.sw?,#*}",
      "!/etc/haproxy/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
      "!/etc/haproxy/{conf.d,errors,maps}/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
    ]
    packages = ["haproxy"]
  TOML
}

# The nodes hear each other in the module's security group. Where the instances are resources of yours
# with `vpc_security_group_ids`, their next apply would take it off again: give them
# `lifecycle { ignore_changes = [vpc_security_group_ids] }`. To name it there would be a cycle. Or leave
# this out, and let a group of your own allow TCP port 7400 and UDP port 7601 from itself.
resource "aws_network_interface_sg_attachment" "nodes" {
  for_each = var.instance_ids

  security_group_id    = module.vipward.security_group_id
  network_interface_id = module.vipward.nodes[each.key].interface_id
}

output "bootstrap" {
  description = "Script to run as root on each instance."
  value       = module.vipward.bootstrap
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
