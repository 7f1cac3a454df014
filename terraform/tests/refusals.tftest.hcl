# Wrong input is refused while planning. No account and no network: what EC2 would say stands below.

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
  values = { ids = [] }
}

run "nothing_is_wrong_with_the_rest" {
  command = plan
}

run "two_voters_and_no_arbiter" {
  command = plan
  variables {
    nodes = {
      lb-a = { subnet_id = "subnet-a" }
      lb-b = { subnet_id = "subnet-b" }
    }
  }
  expect_failures = [var.nodes]
}

run "three_voters_and_an_arbiter" {
  command = plan
  variables {
    arbiter = { kind = "s3" }
  }
  expect_failures = [var.nodes]
}

run "an_existing_balancer_whose_way_to_the_api_moves" {
  command = plan
  variables {
    existing_nodes = { lb-d = { instance_id = "i-0abc" } }
  }
  override_data {
    target = data.aws_subnet.node["lb-d"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_data {
    target = data.aws_instance.existing
    values = { subnet_id = "subnet-a", iam_instance_profile = "lb" }
  }
  override_data {
    target = data.aws_iam_instance_profile.existing
    values = { role_name = "lb" }
  }
  expect_failures = [var.api_access]
}

run "an_existing_instance_without_a_profile" {
  command = plan
  variables {
    existing_nodes = { lb-d = { instance_id = "i-0abc" }, lb-e = { instance_id = "i-0def" } }
    api_access     = "network"
  }
  override_data {
    target = data.aws_subnet.node["lb-d"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_data {
    target = data.aws_subnet.node["lb-e"]
    values = { id = "subnet-b", vpc_id = "vpc-0abc", cidr_block = "10.0.2.0/24", availability_zone = "eu-west-1b" }
  }
  override_data {
    target = data.aws_instance.existing
    values = { subnet_id = "subnet-a", iam_instance_profile = "" }
  }
  override_data {
    target = data.aws_iam_instance_profile.existing
    values = { role_name = "lb" }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "neither_a_package_nor_an_image" {
  command = plan
  variables {
    ami_id = null
  }
  override_data {
    target = data.aws_ami.debian
    values = { id = "ami-0abc" }
  }
  expect_failures = [var.package]
}

run "one_name_twice" {
  command = plan
  variables {
    existing_nodes = { LB-A = { instance_id = "i-0abc" } }
    api_access     = "network"
  }
  override_data {
    target = data.aws_instance.existing
    values = { subnet_id = "subnet-a", iam_instance_profile = "lb" }
  }
  override_data {
    target = data.aws_iam_instance_profile.existing
  }
  expect_failures = [var.nodes]
}

run "a_priority_for_a_witness" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, witness = 100 } } }
  }
  expect_failures = [var.groups]
}

run "several_mistakes_at_once" {
  command = plan
  variables {
    name          = "web prod"
    package       = { url = "https://example.com/vipward.deb", sha256 = "latest" }
    api_access    = "internet"
    configuration = "[[nodes]]\nname = \"lb-c\"\n"
    groups        = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "secondary-ip", ip = "10.0.1" } } } }
  }
  expect_failures = [var.name, var.package, var.api_access, var.configuration, var.groups]
}

run "a_secondary_address_across_subnets" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "secondary-ip", ip = "10.0.1.50" } } } }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_secondary_address_of_another_range" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a" }
      lb-b    = { subnet_id = "subnet-a" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "secondary-ip", ip = "10.0.9.50" } } } }
  }
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_secondary_address_that_ec2_keeps" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a" }
      lb-b    = { subnet_id = "subnet-a" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "secondary-ip", ip = "10.0.1.3" } } } }
  }
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "more_addresses_than_an_interface_takes" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { for name in ["a", "b", "c", "d"] : name => { kind = "elastic-ip" } } } }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "the_alias_of_a_kms_key" {
  command = plan
  variables {
    kms_key_arn = "arn:aws:kms:eu-west-1:111122223333:alias/vipward"
  }
  expect_failures = [var.kms_key_arn]
}

run "an_imds_user_that_is_no_name" {
  command = plan
  variables {
    imds_users = ["www-data nobody"]
  }
  expect_failures = [var.imds_users]
}

run "the_arn_of_the_key_parameter" {
  command = plan
  variables {
    key_parameter = "arn:aws:ssm:eu-west-1:111122223333:parameter/given"
  }
  expect_failures = [var.key_parameter]
}

run "a_debian_release_beside_an_image" {
  command = plan
  variables {
    debian_release = 13
  }
  expect_failures = [var.debian_release]
}

run "an_overlay_address_inside_of_the_vpc" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { overlay = { kind = "route", destination = "10.0.99.1/32", route_tables = { a = "rtb-0abc" } } } } }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "an_overlay_address_in_another_range_of_the_vpc" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { overlay = { kind = "route", destination = "10.1.99.1/32", route_tables = { a = "rtb-0abc" } } } } }
  }
  override_data {
    target = data.aws_vpc.this
    values = { id = "vpc-0abc", cidr_block = "10.0.0.0/16", cidr_block_associations = [{ association_id = "a", cidr_block = "10.1.0.0/16", state = "associated" }] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_route_that_is_wider_than_the_vpc" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "route", destination = "10.0.0.0/8", route_tables = { a = "rtb-0abc" } } } } }
  }
}

run "a_witness_in_a_balancers_zone" {
  command = plan
  override_data {
    target = data.aws_subnet.node["witness"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "all_in_one_zone_is_a_warning" {
  command = plan
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_data {
    target = data.aws_subnet.node["witness"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  expect_failures = [check.zones]
}

run "both_balancers_in_one_zone_is_a_warning" {
  command = plan
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  expect_failures = [check.zones]
}

run "a_misspelt_key_in_a_group" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, preemt = true, addresses = { public = { kind = "elastic-ip" } } } }
  }
  expect_failures = [var.groups]
}

run "a_misspelt_key_in_the_configuration" {
  command = plan
  variables {
    configuration = "[timing]\nhartbeat_interval = \"100ms\"\n\n[[chekcs]]\nname = \"nginx\"\n"
  }
  expect_failures = [terraform_data.first]
}

run "whatever_toml_allows" {
  command = plan
  variables {
    configuration = <<-TOML
      # key = "in a comment"
      [[checks]] # name = 1
      name    = "nginx"
      command = [
        "sh", "-c",
        """
      echo = 1
      """,
      ]
      [ hooks ]
      on_master = "x [y] = {"
      [prevention.signals.cpu]
      level = "90%"
    TOML
  }
}

run "a_script_with_more_bytes_than_characters" {
  command = plan
  variables {
    setup = "echo ${join("", [for number in range(900) : "${number}äöüßéèàç"])}"
  }
  assert {
    condition     = length(aws_launch_template.node["lb-a"].user_data) <= 21848
    error_message = "EC2 would refuse the script."
  }
}

run "a_script_that_is_too_long" {
  command = plan
  variables {
    setup = join("\n", [for number in range(400) : "echo ${sha512(number)}"])
  }
  expect_failures = [aws_launch_template.node]
}

run "an_unknown_probe_option" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, probe = { url = "http://192.0.2.1/", hots = "a" } } }
  }
  expect_failures = [var.groups]
}

run "a_probe_of_an_unknown_address" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, probe = "http://{private}/", addresses = { public = { kind = "elastic-ip" } } } }
  }
  expect_failures = [var.groups]
}

run "an_instance_type_that_the_zone_does_not_offer" {
  command = plan
  override_data {
    target = data.aws_ec2_instance_type_offerings.node
    values = { instance_types = ["t3.small", "t3.micro", "t3.micro"], locations = ["eu-west-1a", "eu-west-1b", "eu-west-1c"] }
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_secondary_address_on_an_interface_full_of_spare_addresses" {
  command = plan
  variables {
    nodes = {
      lb-a    = { subnet_id = "subnet-a" }
      lb-b    = { subnet_id = "subnet-a" }
      witness = { subnet_id = "subnet-c", role = "witness" }
    }
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { inside = { kind = "secondary-ip", ip = "10.0.1.50" } } } }
  }
  override_data {
    target = data.aws_subnet.node["lb-b"]
    values = { id = "subnet-a", vpc_id = "vpc-0abc", cidr_block = "10.0.1.0/24", availability_zone = "eu-west-1a" }
  }
  override_resource {
    target          = aws_network_interface.node
    override_during = plan
    values          = { id = "eni-0aaa", private_ip = "10.0.1.10", private_ips = ["10.0.1.10", "10.0.1.20", "10.0.1.21", "10.0.1.22"] }
  }
  assert {
    condition     = startswith(local.overfull[0], "lb-a would have up to 5 private IP addresses")
    error_message = "Unexpected problems: ${join("\n", local.overfull)}"
  }
  expect_failures = [aws_ssm_parameter.configuration]
}

run "a_region_in_the_configuration" {
  command = plan
  variables {
    configuration = "[cloud]\nregion = \"us-east-1\"\n"
  }
  expect_failures = [terraform_data.first]
}

run "an_unknown_key_in_the_configuration_of_a_group" {
  command = plan
  variables {
    groups = { web = { priority = { lb-a = 200, lb-b = 100 }, configuration = "prob.interval = \"5s\"" } }
  }
  expect_failures = [terraform_data.first]
}

run "a_plan_without_any_package_warns" {
  command = plan
  variables {
    preinstalled = false
  }
  expect_failures = [check.package]
}
