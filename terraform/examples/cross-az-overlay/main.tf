# An address inside of the VPC that moves between zones, where neither an elastic IP nor a secondary
# address can: an overlay address, and a route to it in each table. The subnets are private and have
# no way out: endpoints lead to the APIs, and the image has the load balancer and vipward.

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

variable "subnet_ids" {
  description = "Three private subnets, in three availability zones."
  type        = list(string)
}

variable "route_tables" {
  description = "The route tables of all clients, by a name of your choice."
  type        = map(string)
}

variable "ami_id" {
  description = "An image with HAProxy, nftables, ethtool and vipward's package."
  type        = string
}

variable "security_group_ids" {
  description = "Security groups that allow client traffic."
  type        = list(string)
  default     = []
}

module "vipward" {
  source = "../.."

  name = "postgres"
  nodes = {
    lb-a    = { subnet_id = var.subnet_ids[0] }
    lb-b    = { subnet_id = var.subnet_ids[1] }
    witness = { subnet_id = var.subnet_ids[2], role = "witness" }
  }
  groups = {
    primary = {
      priority = { lb-a = 200, lb-b = 100 }
      addresses = {
        overlay = { kind = "route", destination = "192.168.255.1/32", route_tables = var.route_tables }
      }

      # The standby accepts the connections that the master would refuse.
      seamless = true
      ports    = [5432]
    }
  }
  ami_id             = var.ami_id
  preinstalled       = true
  api_access         = "endpoint"
  security_group_ids = var.security_group_ids

  configuration = <<-TOML
    [[checks]]
    name     = "haproxy"
    http     = "http://127.0.0.1:8404/healthz"    # HAProxy's monitor-uri; see README.md
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name    = "haproxy-process"
    process = "haproxy"
    grace   = "2s"    # an exit is detected immediately; a restart within this time causes no failover
    fatal   = true
  TOML
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
