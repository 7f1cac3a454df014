# Two balancers and no third machine: an object in S3 has the third vote. It is written only while
# the two do not hear each other, so it costs next to nothing.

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
  description = "Two public subnets, in two availability zones."
  type        = list(string)
}

variable "package" {
  description = "URL and SHA-256 checksum of vipward's Debian package."
  type        = object({ url = string, sha256 = string })
}

variable "security_group_ids" {
  description = "Security groups that allow client traffic."
  type        = list(string)
  default     = []
}

module "vipward" {
  source = "../.."

  name = "mail"
  nodes = {
    lb-a = { subnet_id = var.subnet_ids[0] }
    lb-b = { subnet_id = var.subnet_ids[1] }
  }
  arbiter = { kind = "s3" }
  groups = {
    smtp = {
      priority  = { lb-a = 200, lb-b = 100 }
      addresses = { public = { kind = "elastic-ip" } }

      # The standby accepts the connections that the master would refuse.
      seamless = true
      ports    = [25]
    }
  }
  package            = var.package
  security_group_ids = var.security_group_ids

  setup = "apt-get update -q; DEBIAN_FRONTEND=noninteractive apt-get install -yq postfix"

  configuration = <<-TOML
    [[checks]]
    name     = "smtp"
    # Requires the greeting, because the kernel accepts connections for a server that hangs.
    command  = ["/bin/bash", "-c", 'exec <>/dev/tcp/127.0.0.1/25 && read -r greeting && printf "QUIT\r\n" >&0 && read -r && [[ $greeting == 220* ]]']
    interval = "2s"
    timeout  = "1s"
    rise     = 2
    fall     = 3
    fatal    = true
  TOML
}

output "address" {
  description = "The public IP address of the mail service."
  value       = module.vipward.elastic_ips["smtp/public"].ip
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
