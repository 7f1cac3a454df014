# LVS before Nginx, and each tier has its own standby. Clients reach the elastic IP, which is at one of two
# directors. LVS there hands connections to the web tier's address, which is at one of two web servers.
# Each of the four machines has a vote.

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

variable "director_subnet_ids" {
  description = "Two public subnets, in two availability zones."
  type        = list(string)
}

variable "web_subnet_ids" {
  description = "Two private subnets, in the same zones."
  type        = list(string)
}

variable "director_route_table_id" {
  description = "The route table of the public subnets. It must have no inline routes."
  type        = string
}

variable "web_route_table_id" {
  description = "The route table of the private subnets. It must have no default route and no inline routes."
  type        = string
}

variable "ami_id" {
  description = "Debian image with nginx, ipvsadm, nftables, ethtool and vipward, because a standby director cannot download them."
  type        = string
}

locals {
  web      = "192.168.255.1" # Outside of the VPC, as an address that moves between zones must be.
  service  = "192.168.255.2" # What LVS calls the elastic IP.
  director = "systemctl disable --now nginx; systemctl enable --now lvs"
  server   = "hostname > /var/www/html/index.html; systemctl enable --now nginx"
}

module "vipward" {
  source = "../.."

  name = "cdn"
  nodes = {
    lvs-a = { subnet_id = var.director_subnet_ids[0], setup = local.director }
    lvs-b = { subnet_id = var.director_subnet_ids[1], setup = local.director }
    web-a = { subnet_id = var.web_subnet_ids[0], setup = local.server }
    web-b = { subnet_id = var.web_subnet_ids[1], setup = local.server }
  }
  # Three of four votes move an address, so any one machine may fail, but not a zone with two of them. With
  # a witness in a third zone a zone may fail as well: add it to nodes, and take this out.
  accept_loss_of_zone = true

  groups = {
    # LVS must see the answers to give them the address that the client asked, so the web tier's default
    # route leads to the director in service.
    lvs = {
      priority = { lvs-a = 200, lvs-b = 100 }
      addresses = {
        public  = { kind = "elastic-ip" }
        answers = { kind = "route", destination = "0.0.0.0/0", route_tables = { web = var.web_route_table_id } }
      }
    }
    # LVS's only server: its table stays as it is when this moves. A secondary-ip would do, and keep both
    # web servers in one zone.
    web = {
      priority = { web-a = 200, web-b = 100 }
      addresses = {
        inside = { kind = "route", destination = "${local.web}/32", route_tables = { directors = var.director_route_table_id } }
      }
    }
  }
  # Neither a director that stands by nor a web server has a way to the EC2 API by itself.
  api_access         = "endpoint"
  ami_id             = var.ami_id
  preinstalled       = true
  security_group_ids = [aws_security_group.traffic.id]
  lvs_sync           = true

  # The consistency check compares the files of both tiers on all machines. Each node's own `setup` starts its tier.
  # The check cannot use `applied`, because the reference configuration comes from a director, which runs no nginx.
  setup = <<-SHELL
    # The elastic IP is bound to another private address at each director. LVS tells the other one of its
    # connections, which would be of no use there if both did not call it the same.
    cat > /etc/lvs.nft <<'END'
    define private = { 10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16 }
    table ip lvs {
      chain in {
        type filter hook prerouting priority raw
        # LVS cannot match an ICMP error to a translated connection, so replies must fit every path (MTU 1280).
        ip daddr $self tcp dport 80 tcp flags syn tcp option maxseg size set 1240
        ip daddr $self tcp dport 80 ip daddr set ${local.service}
      }
      chain out {
        type filter hook postrouting priority srcnat + 10
        ip saddr ${local.service} ip saddr set $self
      }
      # Masquerading would use the first address of the interface, which has no public address.
      chain web_tier {
        type nat hook postrouting priority srcnat
        ip saddr != { ${local.web}, ${local.service} } ip saddr $private ip daddr != $private snat to $self
      }
    }
    END

    cat > /usr/local/sbin/lvs <<'END'
    #!/bin/sh -e
    modprobe -a ip_vs vxlan
    sysctl -qw net.ipv4.ip_forward=1 net.ipv4.vs.sloppy_tcp=1 net.ipv4.vs.expire_nodest_conn=1 net.ipv4.vs.sync_threshold="2 0" net.ipv4.vs.sync_refresh_period=60
    # Of scope host, or LVS speaks to the other director from this address, which that one has itself and drops.
    ip address replace ${local.service}/32 dev lo scope host
    # The Elastic IP arrives at the primary address. It is the source of the default route, but not the interface's first address.
    nft -D self="$(ip -4 route get 192.0.2.1 | grep -oP 'src \K\S+')" -f /etc/lvs.nft
    END
    chmod 755 /usr/local/sbin/lvs
    cat > /etc/systemd/system/lvs.service <<'END'
    [Unit]
    After=network-online.target
    Wants=network-online.target
    Before=vipward.service
    [Service]
    Type=oneshot
    RemainAfterExit=yes
    ExecStart=/usr/local/sbin/lvs
    [Install]
    WantedBy=multi-user.target
    END
  SHELL

  configuration = <<-TOML
    [lvs]
    sync  = true
    group = "lvs"

    [[lvs.services]]
    address = "${local.service}:80"
    servers = [{ address = "${local.web}:80" }]
    checks  = [{ http = "/" }]    # a director that cannot reach the web tier yields to one that can

    [[checks]]
    name     = "translation"
    groups   = ["lvs"]
    command  = "nft list table ip lvs"    # fails when the rules are not loaded
    interval = "5s"
    timeout  = "2s"
    fatal    = true

    [[checks]]
    name     = "nginx"
    groups   = ["web"]
    http     = "http://127.0.0.1:80/"
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name    = "nginx-process"
    groups  = ["web"]
    process = "nginx"
    grace   = "500ms"    # an exit is detected immediately; a restart within this time causes no failover
    fatal   = true

    [consistency]
    files    = [
      "/etc/nginx/**/*", "/etc/lvs.nft", "/usr/local/sbin/lvs",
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
    packages = ["nginx", "ipvsadm"]
  TOML
}

data "aws_subnet" "first" {
  id = var.director_subnet_ids[0]
}

# NAT leaves clients their addresses, so both tiers see them.
resource "aws_security_group" "traffic" {
  # checkov:skip=CKV2_AWS_5:The module attaches it to the nodes.
  name_prefix = "cdn-traffic-"
  description = "HTTP from everywhere, and what the web tier sends by way of the directors"
  vpc_id      = data.aws_subnet.first.vpc_id

  # EC2 cannot change these attributes, and replacing the group would block traffic to all its instances.
  lifecycle {
    create_before_destroy = true
    ignore_changes        = [description, name, name_prefix, vpc_id]
  }
}

resource "aws_vpc_security_group_ingress_rule" "http" {
  # checkov:skip=CKV_AWS_260:A web server is for everybody.
  security_group_id = aws_security_group.traffic.id
  description       = "HTTP"
  ip_protocol       = "tcp"
  from_port         = 80
  to_port           = 80
  cidr_ipv4         = "0.0.0.0/0"

  lifecycle {
    create_before_destroy = true
  }
}

# A director that takes over did not see these connections begin.
resource "aws_vpc_security_group_ingress_rule" "answers" {
  security_group_id = aws_security_group.traffic.id
  description       = "Answers of the web tier"
  ip_protocol       = "tcp"
  from_port         = 0
  to_port           = 65535
  cidr_ipv4         = "${local.web}/32"

  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_ingress_rule" "web_tier" {
  security_group_id            = aws_security_group.traffic.id
  referenced_security_group_id = aws_security_group.traffic.id
  description                  = "What the web tier sends to the internet"
  ip_protocol                  = "-1"

  lifecycle {
    create_before_destroy = true
  }
}

output "address" {
  description = "The public IP address of the service."
  value       = module.vipward.elastic_ips["lvs/public"].ip
}

output "next_steps" {
  description = "Commands to log in, show the status and roll out a change."
  value       = module.vipward.next_steps
}

output "configuration" {
  description = "The vipward.toml of every node."
  value       = module.vipward.configuration
}
