# The shipped module, in one layout at a time. Each has the nodes lb-a, lb-b and witness, and the group `web` with an Elastic IP.

locals {
  layouts = {
    # Three zones, with the bridge.
    zones = { subnets = [0, 1, 2], seamless = true, addresses = {} }
    # A secondary address cannot leave its subnet, so the load balancers share one.
    subnet = {
      subnets  = [0, 0, 1]
      alarms   = {}
      seamless = true
      addresses = {
        secondary = { kind = "secondary-ip", ip = "10.0.1.50" }
        overlay   = { kind = "route", destination = "192.168.255.1/32", route_tables = { all = aws_route_table.this.id } }
      }
    }
    # The witness is in the same subnet too, to act as a client there.
    ipv6 = {
      subnets = [0, 0, 0]
      addresses = {
        secondary = { kind = "secondary-ip", ip = var.ipv6 ? cidrhost(aws_subnet.this[0].ipv6_cidr_block, 80) : null }
        overlay   = { kind = "route", destination = "fd12:3456::1/128", route_tables = { all = aws_route_table.this.id } }
      }
    }
    healing = { subnets = [0, 1, 2], self_healing = ["lb-b"], addresses = {} }
  }
  deployed = toset(compact([var.layout]))

  package = one([for object in aws_s3_object.package : { url = "s3://${object.bucket}/${object.key}", sha256 = filesha256(var.package) }])
}

# Allocated here, because the configuration of the drills and the VIP probe needs its address.
resource "aws_eip" "vip" {
  # checkov:skip=CKV2_AWS_19:vipward associates it.
  for_each = local.deployed

  domain = "vpc"
  tags   = local.tags

  depends_on = [aws_internet_gateway.this]
}

resource "aws_s3_bucket" "package" {
  # checkov:skip=CKV_AWS_18:It holds one package for about an hour.
  # checkov:skip=CKV_AWS_21:It holds one package for about an hour.
  # checkov:skip=CKV_AWS_144:It holds one package for about an hour.
  # checkov:skip=CKV_AWS_145:The package is public software.
  # checkov:skip=CKV2_AWS_6:S3 blocks public access to new buckets by default.
  # checkov:skip=CKV2_AWS_61:It holds one package for about an hour.
  # checkov:skip=CKV2_AWS_62:It holds one package for about an hour.
  count = var.package == null ? 0 : 1

  bucket        = "vipward-${var.run}-package"
  force_destroy = true
  tags          = local.tags
}

resource "aws_s3_object" "package" {
  count = length(aws_s3_bucket.package)

  bucket = aws_s3_bucket.package[0].bucket
  key    = "vipward_amd64.deb"
  source = var.package
}

module "cluster" {
  source   = "../.."
  for_each = local.deployed

  name = "${var.run}-${each.key}"
  ipv6 = each.key == "ipv6"
  nodes = {
    lb-a    = { subnet_id = local.subnet_ids[local.layouts[each.key].subnets[0]], setup = "echo lb-a > /var/www/html/node" }
    lb-b    = { subnet_id = local.subnet_ids[local.layouts[each.key].subnets[1]], setup = "echo lb-b > /var/www/html/node" }
    witness = { subnet_id = local.subnet_ids[local.layouts[each.key].subnets[2]], role = "witness" }
  }
  groups = {
    web = {
      priority  = { lb-a = 200, lb-b = 100 }
      seamless  = try(local.layouts[each.key].seamless, false)
      drain     = var.second_release ? "30s" : null
      addresses = merge({ public = { kind = "elastic-ip" } }, local.layouts[each.key].addresses)
      probe     = "http://${aws_eip.vip[each.key].public_ip}/node"
    }
  }
  allocation_ids = { "web/public" = aws_eip.vip[each.key].allocation_id }
  alarms         = try(local.layouts[each.key].alarms, null)
  self_healing   = try(local.layouts[each.key].self_healing, [])

  package                  = local.package
  volume_size              = 8
  key_name                 = aws_key_pair.this.key_name
  admin_security_group_ids = [aws_security_group.admin.id]
  security_group_ids       = [aws_security_group.clients.id]
  tags                     = local.tags

  setup = <<-SHELL
    set -e
    apt-get update -q || true
    apt-get install -yq nginx-light
    %{if var.second_release~}
    echo 'server { listen 80; root /var/www/html; location = /release { return 200 second; } }' > /etc/nginx/sites-available/default
    systemctl restart nginx
    %{endif~}
  SHELL

  # The settings after the checks allow many failovers in quick succession.
  configuration = <<-TOML
    [[checks]]
    name     = "nginx"
    http     = "http://127.0.0.1:80/node"
    interval = "1s"
    timeout  = "500ms"
    rise     = 2
    fall     = 3
    fatal    = true

    [[checks]]
    name    = "nginx-process"
    process = "nginx"
    grace   = "2s"
    fatal   = true

    # If nginx or one of its workers hangs, the standby accepts the new connections.
    [[checks]]
    name         = "nginx-queue"
    accept_queue = [80]
    fatal        = true

    [consistency]
    files   = ["/etc/nginx/**/*"]
    applied = { pid_file = "/run/nginx.pid" }

    [timing]
    probation = "5s"

    [limits]
    moves_per_hour = 1000

    [drills]
    probe       = "http://${aws_eip.vip[each.key].public_ip}/node"
    ports       = [80]
    settle_time = "0s"
  TOML
}
