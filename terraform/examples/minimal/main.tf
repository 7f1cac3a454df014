# Two load balancers with Nginx, a witness, and an Elastic IP that fails over to a healthy load balancer.
# It requires a VPC with public subnets in three zones, such as the default VPC.
#
#   terraform apply -var 'subnet_ids=["subnet-a","subnet-b","subnet-c"]' -var 'package={url="...",sha256="..."}'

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

variable "key_name" {
  description = "EC2 key pair to log in with."
  type        = string
  default     = null
}

variable "admin_security_group_ids" {
  description = "Security groups that allow SSH."
  type        = list(string)
  default     = []
}

variable "package" {
  description = "URL and SHA-256 checksum of vipward's Debian package."
  type        = object({ url = string, sha256 = string })
}

module "vipward" {
  source = "../.."

  name = "web-prod"
  nodes = {
    lb-a    = { subnet_id = var.subnet_ids[0] }
    lb-b    = { subnet_id = var.subnet_ids[1] }
    witness = { subnet_id = var.subnet_ids[2], role = "witness" }
  }
  groups = {
    web = {
      priority  = { lb-a = 200, lb-b = 100 }
      addresses = { public = { kind = "elastic-ip" } }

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

  key_name                 = var.key_name
  admin_security_group_ids = var.admin_security_group_ids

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

    [consistency]                      # what a node that was away must have before it may lead again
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

data "aws_subnet" "first" {
  id = var.subnet_ids[0]
}

resource "aws_security_group" "clients" {
  # checkov:skip=CKV2_AWS_5:The module attaches it to the balancers.
  name_prefix = "web-prod-clients-"
  description = "HTTP from everywhere"
  vpc_id      = data.aws_subnet.first.vpc_id

  # EC2 cannot change these attributes, and replacing the group would block traffic to all its instances.
  lifecycle {
    create_before_destroy = true
    ignore_changes        = [description, name, name_prefix, vpc_id]
  }
}

resource "aws_vpc_security_group_ingress_rule" "http" {
  # checkov:skip=CKV_AWS_260:A web server is for everybody.
  security_group_id = aws_security_group.clients.id
  description       = "HTTP"
  ip_protocol       = "tcp"
  from_port         = 80
  to_port           = 80
  cidr_ipv4         = "0.0.0.0/0"

  lifecycle {
    create_before_destroy = true
  }
}

output "address" {
  description = "The public IP address of the service."
  value       = module.vipward.elastic_ips["web/public"].ip
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
