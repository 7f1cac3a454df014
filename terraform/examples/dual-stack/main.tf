# Two load balancers with Nginx, and a public VIP of each family. An IPv6 address cannot leave its subnet, so the load balancers
# share one.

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
  description = "Two public subnets: a dual-stack one for the load balancers, and one for the witness."
  type        = list(string)
}

variable "package" {
  description = "URL and SHA-256 checksum of vipward's Debian package."
  type        = object({ url = string, sha256 = string })
}

data "aws_subnet" "first" {
  id = var.subnet_ids[0]

  lifecycle {
    postcondition {
      condition     = can(cidrhost(self.ipv6_cidr_block, 0))
      error_message = "${self.id} has no IPv6 range. Add one, or put a dual-stack subnet first in subnet_ids."
    }
  }
}

locals {
  ipv6_address = cidrhost(data.aws_subnet.first.ipv6_cidr_block, parseint("50", 16))
}

module "vipward" {
  source = "../.."

  name = "web-dual"
  ipv6 = true
  nodes = {
    lb-a    = { subnet_id = var.subnet_ids[0] }
    lb-b    = { subnet_id = var.subnet_ids[0] }
    witness = { subnet_id = var.subnet_ids[1], role = "witness" }
  }
  groups = {
    web = {
      priority = { lb-a = 200, lb-b = 100 }
      addresses = {
        public = { kind = "elastic-ip" }
        ipv6   = { kind = "secondary-ip", ip = local.ipv6_address }
      }

      # The standby accepts the connections that the master would refuse.
      seamless = true
      ports    = [80]
      # The other nodes request the VIP as a client does.
      probe = { url = "http://{public}/", status = ["200-499"] }

      configuration = "probe.timeout = '5s'" # a slow page is no outage
    }
  }
  package            = var.package
  security_group_ids = [aws_security_group.clients.id]

  # Debian's default site listens on 0.0.0.0:80 and [::]:80. Your own needs `listen [::]:80;` too.
  setup = <<-SHELL
    set -e # A script that fails is retried.
    apt-get update -q || true # One retired source must not block the installation.
    apt-get install -yq nginx-light
    hostname > /var/www/html/index.html
  SHELL

  configuration = <<-TOML
    # nginx rejects this malformed request itself, so the check does not depend on a backend.
    [[checks]]                         # a master that fails it resigns, if a standby can take over
    name     = "nginx"
    http     = { url = "http://127.0.0.1:80/", headers = { Content-Length = "vipward-check" }, status = [400] }
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name     = "nginx-ipv6"
    http     = { url = "http://[::1]:80/", headers = { Content-Length = "vipward-check" }, status = [400] }
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name    = "nginx-process"
    process = "nginx"
    grace   = "2s"    # an exit is detected immediately; a restart within this time causes no failover
    fatal   = true

    # If nginx or one of its workers hangs, the standby accepts the new connections.
    [[checks]]
    name         = "nginx-queue"
    accept_queue = [80]
    fatal        = true

    # Fails over if only the master returns errors. Add your site's name as `host`, here and in the probe.
    [[checks]]
    name        = "web-site"
    http        = { url = "http://127.0.0.1:80/", status = ["200-499"] }
    timeout     = "1s"
    groups      = ["web"]
    comparative = true

    [consistency]                      # a returning node must have the same files before it can become master
    files   = [
      "/etc/nginx/**/*",
      # Keys and server certificates, which each node may renew separately.
      "!/etc/nginx/{ssl,certs}/**",
      "!/etc/nginx/**/*.{key,pem,crt,cer,csr,der,ocsp,p12,pfx}",
      # Program binaries, which differ while the nodes are being patched.
      "!/etc/nginx/**/{*_*.so,*.so.[0-9]*}",
      # Editor, backup and package leftovers, except in directories that are included whole.
      "!/etc/nginx/**/.{*.sw?,#*}",
      "!/etc/nginx/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
      "!/etc/nginx/{conf.d,default.d,sites-available,snippets}/*{~,#,.bak,.bak.*,.old,.orig,.save,.dpkg-*,.ucf-*,.rpmnew,.rpmsave}",
    ]
    applied = { pid_file = "/run/nginx.pid" }
  TOML
}

resource "aws_security_group" "clients" {
  # checkov:skip=CKV2_AWS_5:The module attaches it to the balancers.
  name_prefix = "web-dual-clients-"
  description = "HTTP from everywhere"
  vpc_id      = data.aws_subnet.first.vpc_id

  # EC2 cannot change these attributes, and replacing the group would block traffic to all its instances.
  lifecycle {
    create_before_destroy = true
    ignore_changes        = [description, name, name_prefix, vpc_id]
  }
}

resource "aws_vpc_security_group_ingress_rule" "http" {
  # checkov:skip=CKV_AWS_260:The web server is public.
  for_each = toset(["ipv4", "ipv6"])

  security_group_id = aws_security_group.clients.id
  description       = "HTTP"
  ip_protocol       = "tcp"
  from_port         = 80
  to_port           = 80
  cidr_ipv4         = each.key == "ipv4" ? "0.0.0.0/0" : null
  cidr_ipv6         = each.key == "ipv6" ? "::/0" : null

  lifecycle {
    create_before_destroy = true
  }
}

output "address" {
  description = "The public IPv4 address of the service."
  value       = module.vipward.elastic_ips["web/public"].ip
}

output "ipv6_address" {
  description = "The public IPv6 address of the service."
  value       = local.ipv6_address
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
