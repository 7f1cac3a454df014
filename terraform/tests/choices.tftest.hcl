# What comes of a choice. No account and no network: what EC2 would say stands below.

provider "aws" {
  region                      = "eu-west-1"
  access_key                  = "test"
  secret_key                  = "test"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}

variables {
  name          = "web"
  key_parameter = "/given"
  ami_id        = "ami-0abc"
  preinstalled  = true
  nodes = {
    lb-a    = { subnet_id = "subnet-a" }
    lb-b    = { subnet_id = "subnet-b" }
    witness = { subnet_id = "subnet-c", role = "witness" }
  }
  groups = {
    web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { public = { kind = "elastic-ip" } } }
  }
}

override_data {
  target = data.aws_security_groups.existing
  values = { ids = [] }
}
override_data {
  target = data.aws_ssm_parameters_by_path.bindings
  values = { names = [], values = [] }
}
override_data {
  target = data.aws_caller_identity.current
  values = { account_id = "111122223333" }
}
override_data {
  target = data.aws_vpc.this
  values = { id = "vpc-0abc", cidr_block = "10.0.0.0/16" }
}
override_data {
  target = data.aws_subnet.node["lb-a"]
  values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
}
override_data {
  target = data.aws_subnet.node["lb-b"]
  values = { id = "subnet-b", vpc_id = "vpc-0abc", cidr_block = "10.0.2.0/24", availability_zone = "eu-west-1b" }
}
override_data {
  target = data.aws_subnet.node["witness"]
  values = { id = "subnet-c", vpc_id = "vpc-0abc", cidr_block = "10.0.3.0/24", availability_zone = "eu-west-1c" }
}

override_data {
  target = data.aws_ec2_instance_type.node
  values = { maximum_ipv4_addresses_per_interface = 4, supported_architectures = ["x86_64"] }
}
override_data {
  target = data.aws_ec2_instance_type_offerings.node
  values = {
    instance_types = ["t3.small", "t3.small", "t3.small", "t3.micro", "t3.micro", "t3.micro", "t4g.small", "t4g.small", "t4g.small", "t4g.micro", "t4g.micro", "t4g.micro"]
    locations      = ["eu-west-1a", "eu-west-1b", "eu-west-1c", "eu-west-1a", "eu-west-1b", "eu-west-1c", "eu-west-1a", "eu-west-1b", "eu-west-1c", "eu-west-1a", "eu-west-1b", "eu-west-1c"]
  }
}
override_data {
  target = data.aws_ami_ids.given
  values = { ids = [] }
}
override_data {
  target = data.aws_instances.healing
  values = { ids = [] }
}
override_data {
  target = data.aws_instances.running
  values = { ids = [] }
}

override_data {
  target = data.aws_ami.debian
  values = { id = "ami-0deb" }
}

provider "aws" {
  alias                       = "china"
  region                      = "cn-north-1"
  access_key                  = "test"
  secret_key                  = "test"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}

run "setup_with_windows_line_ends" {
  command = plan
  variables {
    setup = "echo one\r\necho two\r\n"
    nodes = {
      lb-a    = { subnet_id = "subnet-a", setup = "echo three\r\necho four\r\n" }
      lb-b    = { subnet_id = "subnet-b" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
  }
  assert {
    condition     = strcontains(local.user_data["lb-a"], "echo one\necho two\n") && strcontains(local.user_data["lb-a"], "echo three\necho four\n")
    error_message = "The shell would read a carriage return as part of each command."
  }
}

# These lengths are those of release 0.6.0, rounded up. The launch template refuses user data that is too long.
run "the_longest_setups_still_fit" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a", setup = substr(join("", [for number in range(400) : sha256(number)]), 0, 18250) }
      lb-b    = { subnet_id = "subnet-b" }
      witness = { subnet_id = "subnet-c", role = "witness", setup = substr(join("", [for number in range(400) : sha256(number)]), 0, 18590) }
    }
  }
  assert {
    condition     = alltrue([for name in ["lb-a", "witness"] : length(aws_launch_template.node[name].user_data) > 21500])
    error_message = "The user data is not near the limit."
  }
}

run "the_longest_setups_still_fit_with_automatic_repair" {
  command = plan
  variables {
    configuration = "[consistency]\nrepair = 'pull'"
    nodes = {
      lb-a    = { subnet_id = "subnet-a", setup = substr(join("", [for number in range(400) : sha256(number)]), 0, 17090) }
      lb-b    = { subnet_id = "subnet-b" }
      witness = { subnet_id = "subnet-c", role = "witness", setup = substr(join("", [for number in range(400) : sha256(number)]), 0, 17420) }
    }
  }
  assert {
    condition     = alltrue([for name in ["lb-a", "witness"] : length(aws_launch_template.node[name].user_data) > 21500])
    error_message = "The user data is not near the limit."
  }
}

run "people_log_in_by_session_manager" {
  command = plan
  variables {
    package = { url = "s3://packages/vipward_0.1.0_amd64.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000", kms_key_arn = "arn:aws:kms:eu-west-1:111122223333:key/0abc" }
  }
  assert {
    condition     = keys(aws_iam_role_policy.login) == ["lb-a", "lb-b", "witness"] && strcontains(data.aws_iam_policy_document.login.json, "ssmmessages:OpenDataChannel")
    error_message = "Nobody can log in."
  }
  assert {
    condition     = !strcontains(data.aws_iam_policy_document.login.json, "GetParameter")
    error_message = "A node reads the parameters of others."
  }
  assert {
    condition     = strcontains(local.user_data["witness"], "/usr/local/sbin/vipward-configure login")
    error_message = "Nobody installs the agent."
  }
  assert {
    condition     = [for name, text in local.user_data : name if strcontains(text, "missing+=(nftables)") && strcontains(text, "missing+=(ethtool)")] == ["lb-a", "lb-b"]
    error_message = "nftables and ethtool must be installed on the load balancers only."
  }
  assert {
    condition     = aws_network_interface.node["lb-a"].private_ips_count == 2
    error_message = "An interface with four slots must have the primary, a bound and a spare address, and one free slot."
  }
  assert {
    condition     = strcontains(data.aws_iam_policy_document.bootstrap.json, "s3.eu-west-1.amazonaws.com")
    error_message = "Nobody may decrypt the package."
  }
}

run "nobody_logs_in_by_session_manager" {
  command = plan
  variables {
    session_manager = false
  }
  assert {
    condition     = length(aws_iam_role_policy.login) == 0 && !strcontains(local.user_data["lb-a"], "/usr/local/sbin/vipward-configure login")
    error_message = "There is what nobody asked for."
  }
}

run "arm" {
  command = plan
  variables {
    ami_id        = null
    instance_type = "t4g.small"
    package       = { url = "https://example.com/vipward_0.1.0-1_arm64.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  override_data {
    target = data.aws_ec2_instance_type.node
    values = { maximum_ipv4_addresses_per_interface = 4, supported_architectures = ["arm64"] }
  }
  assert {
    condition     = aws_launch_template.node["witness"].instance_type == "t4g.micro"
    error_message = "The witness has another processor than the balancers, and one package would not do."
  }
  assert {
    condition     = alltrue([for image in data.aws_ami.debian : one(image.filter).values == toset(["debian-13-arm64-*"])])
    error_message = "The image is for another processor."
  }
}

run "an_upgraded_cluster_keeps_debian_12" {
  command = plan
  variables {
    ami_id         = null
    debian_release = null
    package        = { url = "https://example.com/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  override_data {
    target = data.aws_security_groups.existing["any"]
    values = { ids = ["sg-0abc"] }
  }
  override_data {
    target = data.aws_security_groups.existing["debian_13"]
    values = { ids = [] }
  }
  assert {
    condition     = alltrue([for image in data.aws_ami.debian : one(image.filter).values == toset(["debian-12-amd64-*"])])
    error_message = "The image is not Debian 12."
  }
  assert {
    condition     = aws_security_group.nodes.tags["vipward:debian-release"] == "12"
    error_message = "The release is not recorded."
  }
}

run "a_cluster_keeps_debian_13" {
  command = plan
  variables {
    ami_id         = null
    debian_release = null
    package        = { url = "https://example.com/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  override_data {
    target = data.aws_security_groups.existing["any"]
    values = { ids = ["sg-0abc"] }
  }
  override_data {
    target = data.aws_security_groups.existing["debian_13"]
    values = { ids = ["sg-0abc"] }
  }
  assert {
    condition     = alltrue([for image in data.aws_ami.debian : one(image.filter).values == toset(["debian-13-amd64-*"])])
    error_message = "The image is not Debian 13."
  }
  assert {
    condition     = aws_security_group.nodes.tags["vipward:debian-release"] == "13"
    error_message = "The release is not recorded."
  }
}

run "the_variable_changes_the_release" {
  command = plan
  variables {
    ami_id         = null
    debian_release = 13
    package        = { url = "https://example.com/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  override_data {
    target = data.aws_security_groups.existing["any"]
    values = { ids = ["sg-0abc"] }
  }
  override_data {
    target = data.aws_security_groups.existing["debian_13"]
    values = { ids = [] }
  }
  assert {
    condition     = alltrue([for image in data.aws_ami.debian : one(image.filter).values == toset(["debian-13-amd64-*"])])
    error_message = "The image is not Debian 13."
  }
  assert {
    condition     = aws_security_group.nodes.tags["vipward:debian-release"] == "13"
    error_message = "The release is not recorded."
  }
}

run "a_key_for_the_arbiters_table" {
  command = plan
  variables {
    nodes   = { lb-a = { subnet_id = "subnet-a" }, lb-b = { subnet_id = "subnet-b" } }
    groups  = { web = { priority = { lb-a = 200, lb-b = 100 } } }
    arbiter = { kind = "dynamodb", kms_key_arn = "arn:aws:kms:eu-west-1:111122223333:key/0abc" }
  }
  assert {
    condition     = one(aws_dynamodb_table.arbiter[0].server_side_encryption).kms_key_arn == var.arbiter.kms_key_arn
    error_message = "The table does not use the key."
  }
  assert {
    condition     = contains(flatten([for statement in data.aws_iam_policy_document.daemon["lb-a"].statement : tolist(statement.resources)]), var.arbiter.kms_key_arn)
    error_message = "The load balancers may not use the key."
  }
}

run "a_key_for_the_arbiters_bucket" {
  command = plan
  variables {
    nodes   = { lb-a = { subnet_id = "subnet-a" }, lb-b = { subnet_id = "subnet-b" } }
    groups  = { web = { priority = { lb-a = 200, lb-b = 100 } } }
    arbiter = { kind = "s3", kms_key_arn = "arn:aws:kms:eu-west-1:111122223333:key/0abc" }
  }
  assert {
    condition     = one(one(aws_s3_bucket_server_side_encryption_configuration.arbiter[0].rule).apply_server_side_encryption_by_default).kms_master_key_id == var.arbiter.kms_key_arn
    error_message = "The bucket does not use the key."
  }
}

run "a_null_key_leaves_the_bucket_and_a_given_parameter_alone" {
  command = plan
  variables {
    nodes       = { lb-a = { subnet_id = "subnet-a" }, lb-b = { subnet_id = "subnet-b" } }
    groups      = { web = { priority = { lb-a = 200, lb-b = 100 } } }
    arbiter     = { kind = "s3", kms_key_arn = tostring(null) }
    kms_key_arn = tostring(null)
  }
  assert {
    condition     = length(aws_s3_bucket_server_side_encryption_configuration.arbiter) + length(aws_kms_key.key) == 0 && output.kms_key_arn == null
    error_message = "The module creates a resource that was not requested."
  }
}

run "the_module_creates_a_kms_key" {
  command = plan
  variables {
    key_parameter = null
  }
  override_resource {
    target          = aws_kms_key.key
    override_during = plan
    values          = { arn = "arn:aws:kms:eu-west-1:111122223333:key/0new" }
  }
  assert {
    condition     = aws_ssm_parameter.key[0].key_id == aws_kms_key.key[0].arn && output.kms_key_arn == aws_kms_key.key[0].arn
    error_message = "The parameter does not use the key."
  }
  assert {
    condition     = one([for statement in jsondecode(data.aws_iam_policy_document.bootstrap.json).Statement : statement.Resource if statement.Action == "kms:Decrypt"]) == aws_kms_key.key[0].arn
    error_message = "The nodes may not use the key."
  }
}

run "a_given_kms_key_replaces_that_of_the_module" {
  command = plan
  variables {
    key_parameter = null
    kms_key_arn   = "arn:aws:kms:eu-west-1:111122223333:key/0abc"
  }
  assert {
    condition     = length(aws_kms_key.key) == 0 && aws_ssm_parameter.key[0].key_id == var.kms_key_arn
    error_message = "The module does not use the given key alone."
  }
}

run "further_users_of_imds" {
  command = plan
  variables {
    imds_users = ["cwagent"]
  }
  assert {
    condition     = strcontains(nonsensitive(aws_ssm_parameter.imds[0].value), "getent passwd cwagent ec2-instance-connect root vipward |")
    error_message = "The script does not admit exactly these users."
  }
  assert {
    condition     = alltrue([for text in local.user_data : strcontains(text, "vipward-configure imds >")]) && !strcontains(output.bootstrap, "vipward-configure imds >")
    error_message = "IMDS must be restricted on every new node, and on no existing one."
  }
}

run "arm_with_a_package_for_another_processor" {
  command = plan
  variables {
    ami_id        = null
    instance_type = "t4g.small"
    package       = { url = "https://example.com/vipward_0.1.0-1_amd64.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  override_data {
    target = data.aws_ec2_instance_type.node
    values = { maximum_ipv4_addresses_per_interface = 4, supported_architectures = ["arm64"] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "arm_with_an_image_for_another_processor" {
  command = plan
  variables {
    instance_type = "t4g.small"
  }
  override_data {
    target = data.aws_ec2_instance_type.node
    values = { maximum_ipv4_addresses_per_interface = 4, supported_architectures = ["arm64"] }
  }
  override_data {
    target = data.aws_ami_ids.given["amd64"]
    values = { ids = ["ami-0abc"] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "endpoints_in_china" {
  command = plan
  providers = {
    aws = aws.china
  }
  variables {
    api_access = "endpoint"
    alarms     = {}
    package    = { url = "s3://packages/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000", kms_key_arn = "arn:aws-cn:kms:cn-north-1:111122223333:key/0abc" }
  }
  assert {
    condition     = strcontains(data.aws_iam_policy_document.bootstrap.json, "\"s3.cn-north-1.amazonaws.com\"")
    error_message = "kms:ViaService has the wrong suffix."
  }
  assert {
    condition = { for name, endpoint in aws_vpc_endpoint.api : name => endpoint.service_name } == {
      ec2         = "cn.com.amazonaws.cn-north-1.ec2"
      sns         = "com.amazonaws.cn-north-1.sns"
      ssm         = "com.amazonaws.cn-north-1.ssm"
      ssmmessages = "com.amazonaws.cn-north-1.ssmmessages"
    }
    error_message = "There are no such endpoint services."
  }
}

run "no_default_image_in_china" {
  command = plan
  providers = {
    aws = aws.china
  }
  variables {
    ami_id  = null
    package = { url = "https://example.com/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  expect_failures = [data.aws_ami.debian]
}

run "alarms_beside_a_hook" {
  command = plan
  variables {
    alarms        = { topic_arn = "arn:aws:sns:eu-west-1:111122223333:ops" }
    configuration = "[hooks] # mine\non_master = \"/usr/local/bin/announce up\"\n"
  }
  assert {
    condition     = endswith(trimspace(local.with_alarms), "[hooks] # mine\non_alarm = [[\"/usr/local/sbin/vipward-configure\", \"alarm\", \"arn:aws:sns:eu-west-1:111122223333:ops\"]]\non_master = \"/usr/local/bin/announce up\"")
    error_message = "The hooks are ${local.with_alarms}"
  }
}

run "alarms_with_a_hook_of_ones_own" {
  command = plan
  variables {
    alarms        = { topic_arn = "arn:aws:sns:eu-west-1:111122223333:ops" }
    configuration = "[hooks]\non_alarm = \"/usr/local/bin/page\"\n"
    self_healing  = ["lb-b"]
  }
  override_data {
    target = data.aws_ami.healing
    values = { root_device_name = "/dev/xvda" }
  }
  override_resource {
    target          = aws_autoscaling_group.node
    override_during = plan
    values          = { name = "vipward-lb-b" }
  }
  assert {
    condition     = aws_cloudwatch_metric_alarm.status["lb-b"].dimensions == tomap({ AutoScalingGroupName = "vipward-lb-b" })
    error_message = "The alarm of a self-healing node must watch its Auto Scaling group."
  }
  assert {
    condition     = local.with_alarms == var.configuration && length(aws_cloudwatch_metric_alarm.status) == 3
    error_message = "The hooks are ${local.with_alarms}"
  }
}

run "connections_of_before_a_move" {
  command = plan

  variables {
    groups = {
      web = {
        priority  = { lb-a = 200, lb-b = 100 }
        addresses = { public = { kind = "elastic-ip" } }
        seamless  = true
        drain     = "2m"
      }
    }
  }

  assert {
    condition     = aws_vpc_security_group_ingress_rule.seamless[0].from_port == 7601
    error_message = "The balancers cannot pass connections on: UDP port 7601 is closed between them."
  }
}

run "vip_probes" {
  command = plan

  override_resource {
    target          = aws_network_interface.node
    override_during = plan
    values          = { id = "eni-0aaa", private_ip = "10.0.1.10", private_ips = ["10.0.1.10"] }
  }

  variables {
    groups = {
      plain   = { priority = { lb-a = 200, lb-b = 100 }, probe = "http://192.0.2.1/" }
      options = { priority = { lb-a = 200, lb-b = 100 }, probe = { url = "https://192.0.2.2/", status = [204], host = null, headers = { X-Probe = "a\"b" } } }
    }
  }

  assert {
    condition = [for line in split("\n", local.configuration) : line if startswith(line, "probe.")] == [
      "probe.http.headers = { \"X-Probe\" = \"a\\\"b\" }",
      "probe.http.status = [204]",
      "probe.http.url = \"https://192.0.2.2/\"",
      "probe.http.url = \"http://192.0.2.1/\"",
    ]
    error_message = "Unexpected configuration: ${local.configuration}"
  }
}

run "addresses_by_name" {
  command = plan

  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_resource {
    target          = aws_network_interface.node
    override_during = plan
    values          = { id = "eni-0aaa", private_ip = "10.0.1.10", private_ips = ["10.0.1.10"] }
  }

  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a" }
      lb-b    = { subnet_id = "subnet-a" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
    groups = {
      inside = { priority = { lb-a = 200, lb-b = 100 }, probe = "http://{vip}:8080/{x}", addresses = { vip = { kind = "secondary-ip", ip = "10.0.1.50" } } }
      routed = {
        priority  = { lb-a = 200, lb-b = 100 }
        probe     = { url = "https://{vip}/", status = [204] }
        addresses = { vip = { kind = "route", destination = "192.168.255.1/32", route_tables = { a = "rtb-0aaa" } } }
      }
    }
  }

  assert {
    condition     = flatten(regexall("probe.http.url = \"(.*)\"", local.configuration)) == ["http://10.0.1.50:8080/{x}", "https://192.168.255.1/"]
    error_message = "Unexpected configuration: ${local.configuration}"
  }
  assert {
    condition     = join(",", local.secondary_ip_nodes) == "10.0.1.10"
    error_message = "A node that can own a secondary-ip must disable Amazon Linux's network refresh."
  }
  # The load balancers share a zone, which only the secondary-ip requires.
  expect_failures = [check.zones]
}
