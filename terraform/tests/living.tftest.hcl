# Everyday edits of a living cluster. EC2 is not asked: whatever is made here gets an id of its own, which is not known while planning
# if it is to be replaced, and then the comparison fails.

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
  api_access    = "endpoint"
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
  target = data.aws_ec2_instance_type.node
  values = { maximum_ipv4_addresses_per_interface = 4, supported_architectures = ["x86_64"] }
}
override_data {
  target = data.aws_ec2_instance_type_offerings.node
  values = {
    instance_types = ["t3.small", "t3.small", "t3.small", "t3.micro", "t3.micro", "t3.micro"]
    locations      = ["eu-west-1a", "eu-west-1b", "eu-west-1c", "eu-west-1a", "eu-west-1b", "eu-west-1c"]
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
  values = { ids = ["i-0aaa", "i-0bbb", "i-0ccc"] }
}
override_data {
  target = data.aws_subnet.node["lb-a"]
  values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
}
override_data {
  target = data.aws_subnet.node["lb-b"]
  values = { id = "subnet-b", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1b" }
}
override_data {
  target = data.aws_subnet.node["witness"]
  values = { id = "subnet-c", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1c" }
}
override_resource {
  target = aws_network_interface.node["lb-a"]
  values = { private_ip = "10.0.1.10", private_ips = ["10.0.1.10", "10.0.1.20", "10.0.1.21", "10.0.1.22"] }
}
override_resource {
  target = aws_network_interface.node["lb-b"]
  values = { private_ip = "10.0.2.10", private_ips = ["10.0.2.10", "10.0.2.20", "10.0.2.21", "10.0.2.22"] }
}
override_resource {
  target = aws_network_interface.node["witness"]
  values = { private_ip = "10.0.3.10", private_ips = ["10.0.3.10"] }
}
override_resource {
  target = aws_eip.moving
}
override_resource {
  target = aws_iam_instance_profile.node
}
override_resource {
  target = aws_iam_role.node
}
override_resource {
  target = aws_iam_role_policy.bootstrap
}
override_resource {
  target = aws_iam_role_policy.daemon
}
override_resource {
  target = aws_iam_role_policy.login
}
override_resource {
  target = aws_instance.node
}
override_resource {
  target = aws_launch_template.node
  values = { id = "lt-0abc" }
}
override_resource {
  target = aws_security_group.endpoints
}
override_resource {
  target = aws_security_group.nodes
}
override_resource {
  target = aws_ssm_parameter.bindings
}
override_resource {
  target = aws_route.overlay
}
override_resource {
  target = aws_ssm_parameter.configuration
}
override_resource {
  target = aws_ssm_parameter.imds
}
override_resource {
  target = aws_vpc_endpoint.api
}
override_resource {
  target = aws_vpc_security_group_egress_rule.all
}
override_resource {
  target = aws_vpc_security_group_ingress_rule.endpoints
}
override_resource {
  target = aws_vpc_security_group_ingress_rule.links
}

run "cluster" {
}

# A policy that names the instance can change only after the launch, so the new node would start without permission.
run "replaced_instance" {
  command = plan
  plan_options {
    replace = [aws_instance.node["lb-a"]]
  }
  assert {
    condition     = alltrue([for name in ["lb-a", "lb-b"] : strcontains(aws_iam_role_policy.daemon[name].policy, ":instance/*")])
    error_message = "The policy does not cover a future instance."
  }
}

# The policy and the guard against terminating two nodes both find the instances by this tag.
run "overridden_cluster_tag" {
  command = plan
  variables {
    tags = { "vipward:cluster" = "other", team = "shop" }
  }
  assert {
    condition     = aws_instance.node["lb-a"].tags["vipward:cluster"] == "web" && aws_instance.node["lb-a"].tags["team"] == "shop"
    error_message = "The instance does not have the cluster's tag and the user's other tags."
  }
  assert {
    condition = [
      for statement in jsondecode(aws_iam_role_policy.daemon["lb-a"].policy).Statement : statement.Condition.StringEquals["aws:ResourceTag/vipward:cluster"]
      if strcontains(jsonencode(statement.Resource), ":instance/")
    ] == ["web"]
    error_message = "The policy does not select exactly the cluster's instances."
  }
}

run "swapped_subnets" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-b" }
      lb-b    = { subnet_id = "subnet-a" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
  }
  override_data {
    target = data.aws_subnet.node["lb-a"]
    values = { vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1b" }
  }
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  assert {
    condition     = output.nodes == run.cluster.nodes
    error_message = "Nodes are replaced."
  }
  expect_failures = [check.subnets]
}

run "another_name" {
  command = plan
  variables {
    name = "shop"
  }
  assert {
    condition     = output.nodes == run.cluster.nodes && output.configuration == run.cluster.configuration && output.key_parameter == run.cluster.key_parameter && output.security_group_id == run.cluster.security_group_id
    error_message = "The cluster is another."
  }
  assert {
    condition     = aws_instance.node["lb-a"].tags.Name == "shop lb-a"
    error_message = "The name is the old one."
  }
}

run "another_port" {
  command = plan
  variables {
    port = 7500
  }
  expect_failures = [terraform_data.first]
}

run "two_nodes_renamed_at_once" {
  command = plan
  variables {
    nodes = {
      lb-1    = { subnet_id = "subnet-a" }
      lb-2    = { subnet_id = "subnet-b" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
    groups = { web = { priority = { lb-1 = 200, lb-2 = 100 }, addresses = { public = { kind = "elastic-ip" } } } }
  }
  override_data {
    target = data.aws_subnet.node["lb-1"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_data {
    target = data.aws_subnet.node["lb-2"]
    values = { id = "subnet-b", vpc_id = "vpc-0abc", cidr_block = "10.0.2.0/24", availability_zone = "eu-west-1b" }
  }
  override_data {
    target = data.aws_instances.running["staying"]
    values = { ids = ["i-0ccc"] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "two_nodes_heal_themselves_at_once" {
  command = plan
  variables {
    ami_id       = null
    package      = { url = "https://example.com/vipward.deb", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
    self_healing = ["lb-a", "lb-b"]
  }
  override_data {
    target = data.aws_ami.debian
    values = { id = "ami-0deb" }
  }
  override_data {
    target = data.aws_ami.healing
    values = { root_device_name = "/dev/xvda" }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "pause_before_the_second_address" {
  module {
    source = "./tests/pause"
  }
}

run "a_second_address" {
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" } } } }
  }
  assert {
    condition     = strcontains(output.configuration, "allocation_id = \"${run.cluster.elastic_ips["web/public"].allocation_id}\" }")
    error_message = "The first address has another private address: ${output.configuration}"
  }
  assert {
    condition     = strcontains(output.configuration, "allocation_id = \"${output.elastic_ips["web/mail"].allocation_id}\", private_ip = { \"lb-a\" = \"10.0.1.20\", \"lb-b\" = \"10.0.2.20\" }")
    error_message = "The second address has no private address of its own: ${output.configuration}"
  }
}

run "pause_before_the_third_address" {
  module {
    source = "./tests/pause"
  }
}

run "a_third_address" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { api = { kind = "elastic-ip" }, mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" } } } }
  }
  assert {
    condition     = local.private_ips["web/mail"] == { lb-a = "10.0.1.20", lb-b = "10.0.2.20" } && local.private_ips["web/api"] == { lb-a = "10.0.1.21", lb-b = "10.0.2.21" }
    error_message = "The third address takes the place of another: ${jsonencode(local.private_ips)}"
  }
}

run "a_private_address_that_sorts_first_rebinds_nothing" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { api = { kind = "elastic-ip" }, mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" } } } }
  }
  override_data {
    target = data.aws_ssm_parameters_by_path.bindings
    values = { names = ["/vipward/web/bindings/lb-a"], values = ["{\"web/public\": \"primary\", \"web/mail\": \"10.0.1.22\"}"] }
  }
  assert {
    condition     = jsondecode(aws_ssm_parameter.bindings["lb-a"].insecure_value) == { "web/public" = "primary", "web/mail" = "10.0.1.22", "web/api" = "10.0.1.20" }
    error_message = "The bindings are ${aws_ssm_parameter.bindings["lb-a"].insecure_value}."
  }
}

run "removing_the_first_elastic_ip_rebinds_nothing" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { mail = { kind = "elastic-ip" } } } }
  }
  override_data {
    target = data.aws_ssm_parameters_by_path.bindings
    values = { names = ["/vipward/web/bindings/lb-a"], values = ["{\"web/public\": \"primary\", \"web/mail\": \"10.0.1.22\"}"] }
  }
  assert {
    condition     = jsondecode(aws_ssm_parameter.bindings["lb-a"].insecure_value) == { "web/mail" = "10.0.1.22" }
    error_message = "The bindings are ${aws_ssm_parameter.bindings["lb-a"].insecure_value}."
  }
}

run "only_an_elastic_ip_that_lost_its_private_address_is_rebound" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" } } } }
  }
  override_data {
    target = data.aws_ssm_parameters_by_path.bindings
    values = { names = ["/vipward/web/bindings/lb-a"], values = ["{\"web/public\": \"10.0.1.99\", \"web/mail\": \"10.0.1.20\"}"] }
  }
  assert {
    condition     = jsondecode(aws_ssm_parameter.bindings["lb-a"].insecure_value) == { "web/public" = "10.0.1.21", "web/mail" = "10.0.1.20" }
    error_message = "The bindings are ${aws_ssm_parameter.bindings["lb-a"].insecure_value}."
  }
}

run "an_older_elastic_ip_does_not_take_the_primary_address" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" } } } }
  }
  override_data {
    target = data.aws_ssm_parameters_by_path.bindings
    values = { names = ["/vipward/web/bindings/lb-a"], values = ["{\"web/mail\": \"primary\"}"] }
  }
  assert {
    condition     = jsondecode(aws_ssm_parameter.bindings["lb-a"].insecure_value) == { "web/public" = "10.0.1.20", "web/mail" = "primary" }
    error_message = "The bindings are ${aws_ssm_parameter.bindings["lb-a"].insecure_value}."
  }
}

run "a_secondary_ip_cannot_take_a_bound_address" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { mail = { kind = "elastic-ip" }, public = { kind = "elastic-ip" }, inside = { kind = "secondary-ip", ip = "10.0.1.22" } } } }
  }
  override_data {
    target = data.aws_ssm_parameters_by_path.bindings
    values = { names = ["/vipward/web/bindings/lb-a"], values = ["{\"web/public\": \"primary\", \"web/mail\": \"10.0.1.22\"}"] }
  }
  expect_failures = [aws_ssm_parameter.bindings]
}

run "a_smaller_type_must_support_the_existing_addresses" {
  command = plan
  variables {
    instance_type = "t3.micro"
  }
  override_data {
    target = data.aws_ec2_instance_type.node
    values = { maximum_ipv4_addresses_per_interface = 2, supported_architectures = ["x86_64"] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_load_balancer_that_becomes_a_witness_must_release_addresses" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a" }
      lb-b    = { subnet_id = "subnet-b", role = "witness" }
      witness = { subnet_id = "subnet-c" }
    }
    groups = { web = { priority = { lb-a = 200, witness = 100 }, addresses = { public = { kind = "elastic-ip" } } } }
  }
  assert {
    condition     = strcontains(one(local.overfull), "--private-ip-addresses 10.0.2.20 10.0.2.21 10.0.2.22`")
    error_message = "The plan does not name the addresses to release."
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_route" {
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "route", destination = "192.168.255.1/32", route_tables = { web = "rtb-0bbb" } } } } }
  }
}

run "pause_before_the_second_route_table" {
  module {
    source = "./tests/pause"
  }
}

run "a_new_route_table_comes_last" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "route", destination = "192.168.255.1/32", route_tables = { api = "rtb-0aaa", web = "rtb-0bbb" } } } } }
  }
  assert {
    condition     = can(regex("rtb-0bbb.*rtb-0aaa", output.configuration))
    error_message = "The first route table has changed: ${output.configuration}"
  }
}
