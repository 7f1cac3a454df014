# The layout of `vipward init --active-active`: each load balancer is the preferred master of one
# Elastic IP, and the standby for the other. dns.tf can publish both under one name.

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
  description = "Three public subnets, in three availability zones."
  type        = list(string)
}

variable "package" {
  description = "URL and SHA-256 checksum of vipward's Debian package."
  type        = object({ url = string, sha256 = string })
}

variable "security_group_ids" {
  description = "Security groups that allow HTTP from clients, and from the nodes' public addresses for the probe."
  type        = list(string)
  default     = []
}

module "vipward" {
  source = "../.."

  name = "api"
  nodes = {
    lb-a    = { subnet_id = var.subnet_ids[0] }
    lb-b    = { subnet_id = var.subnet_ids[1] }
    witness = { subnet_id = var.subnet_ids[2], role = "witness" }
  }
  groups = {
    # Failback (`preempt`) keeps the VIPs on different load balancers.
    one = {
      priority  = { lb-a = 200, lb-b = 190 }
      preempt   = true
      addresses = { public = { kind = "elastic-ip" } }
      seamless  = true
      probe     = { url = "http://{public}/", status = ["200-499"] }

      configuration = "probe.interval = 'auto'\nprobe.timeout = '5s'" # a slow page is no outage
    }
    two = {
      priority  = { lb-a = 190, lb-b = 200 }
      preempt   = true
      addresses = { public = { kind = "elastic-ip" } }
      seamless  = true
      probe     = { url = "http://{public}/", status = ["200-499"] }

      configuration = "probe.interval = 'auto'\nprobe.timeout = '5s'" # a slow page is no outage
    }
  }
  package            = var.package
  security_group_ids = var.security_group_ids

  setup = "apt-get update -q; apt-get install -yq nginx-light"

  configuration = <<-TOML
    # nginx rejects this malformed request itself, so the check does not depend on a backend.
    [[checks]]
    name  = "nginx-port"
    http  = { url = "http://127.0.0.1:80/", headers = { Content-Length = "vipward-check" }, status = [400] }
    fatal = true

    [[checks]]
    name    = "nginx-process"
    process = "nginx"
    grace   = "auto"    # a restart causes no failover if it takes under 5 s (500 ms if the bridge is unusable)
    fatal   = true

    # If nginx or one of its workers hangs, the standby accepts the new connections.
    [[checks]]
    name         = "nginx-queue"
    accept_queue = [80, 443]
    fatal        = true

    # Fails over if only the master returns errors. Add your site's name as `host`, here and in the probe.
    [[checks]]
    name        = "one-site"
    http        = { url = "http://127.0.0.1:80/", status = ["200-499"] }
    interval    = "auto"
    timeout     = "1s"
    groups      = ["one"]
    comparative = true

    [[checks]]
    name        = "two-site"
    http        = { url = "http://127.0.0.1:80/", status = ["200-499"] }
    interval    = "auto"
    timeout     = "1s"
    groups      = ["two"]
    comparative = true

    # A returning node must have loaded the same files as the others before it can become master.
    [consistency]
    files = [
      "/etc/nginx/**/*",
      # Keys and server certificates, which each node may renew separately.
      "!/etc/nginx/{ssl,certs}/**",
      "!/etc/nginx/**/*.{key,pem,crt,cer,csr,der,ocsp,p12,pfx}",
      # Program binaries, which differ while the nodes are being patched.
      "!/etc/nginx/**/{*_*.so,*.so.[0-9]*}",
      # Editor, backup and package leftovers, except in directories that are included whole.
      "!**/.{*.sw?,#*}",
      "!/etc/nginx/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
      "!/etc/nginx/{conf.d,default.d,sites-available,snippets}/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
      # Version control data.
      "!**/.{git,hg,svn,bzr}/**",
      "!**/.git",
    ]
    applied = { pid_file = "/run/nginx.pid" }
  TOML
}

output "addresses" {
  description = "The VIPs, to publish as A records of one DNS name."
  value       = [for address in module.vipward.elastic_ips : address.ip]
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
