variable "name" {
  description = "Cluster name. Changing it later updates only tags and descriptions; the nodes keep the original name."
  type        = string

  validation {
    condition     = can(regex("^[a-zA-Z0-9][a-zA-Z0-9._-]{0,31}$", var.name))
    error_message = "name must have 1 to 32 letters, digits, '.', '-' or '_', and start with a letter or digit."
  }
}

variable "nodes" {
  description = "Nodes to create, by name, preferably in different availability zones. `role` is `balancer` (can own VIPs) or `witness` (only votes). `instance_type` overrides `var.instance_type`, and `setup` runs after `var.setup`. Changing `subnet_id` later does not move the node."
  type = map(object({
    subnet_id     = string
    role          = optional(string, "balancer")
    instance_type = optional(string)
    setup         = optional(string, "")
  }))
  default = {}

  validation {
    condition     = alltrue([for node in var.nodes : contains(["balancer", "witness"], node.role)])
    error_message = "A node's role must be \"balancer\" or \"witness\"."
  }
  validation {
    condition     = alltrue([for name in keys(var.nodes) : can(regex("^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$", name))])
    error_message = "A node name must have 1 to 63 letters, digits, '.', '-' or '_', and start with a letter or digit."
  }
  validation {
    condition = length(distinct([for name in concat(keys(var.nodes), keys(var.existing_nodes)) : lower(name)])) == length(var.nodes) + length(var.existing_nodes)

    error_message = "Node names must be unique across nodes and existing_nodes, ignoring case."
  }
  validation {
    condition     = length(var.nodes) + length(var.existing_nodes) > 1
    error_message = "A cluster needs more than one node. Define two load balancers and a witness (role = \"witness\"), or three load balancers."
  }
  validation {
    condition     = length(var.nodes) + length(var.existing_nodes) != 2 || var.arbiter != null
    error_message = "A two-node cluster loses its quorum when either node fails. Add a third node with role = \"witness\" (the smallest instance type is enough), or use S3 as the tiebreaker: arbiter = { kind = \"s3\" }."
  }
  validation {
    condition     = length(var.nodes) + length(var.existing_nodes) == 2 || var.arbiter == null
    error_message = "An arbiter requires exactly two nodes. Remove arbiter: a larger cluster does not need a tiebreaker."
  }
}

variable "existing_nodes" {
  description = "Existing instances to use as nodes, by node name. Attach `security_group_id` to each, and run the `bootstrap` output on it as root. Permissions are added to the role of its instance profile. If a load balancer can own several Elastic IPs, they are bound to its secondary private addresses, which nothing else may use."
  type = map(object({
    instance_id = string
    role        = optional(string, "balancer")
  }))
  default = {}

  validation {
    condition     = alltrue([for node in var.existing_nodes : contains(["balancer", "witness"], node.role)])
    error_message = "A node's role must be \"balancer\" or \"witness\"."
  }
  validation {
    condition     = length(distinct([for node in var.existing_nodes : node.instance_id])) == length(var.existing_nodes)
    error_message = "Each node in existing_nodes must have a different instance_id. Otherwise, one instance failure would lose two votes."
  }
}

variable "groups" {
  description = "Groups of VIPs that fail over together, by name. `priority` maps each load balancer to 1 (lowest) to 254 (highest), as in VRRP. With `preempt = true`, a higher-priority node takes the group back after being healthy for `preempt_delay`, such as \"5m\". `seamless = true` lets a standby accept the connections to `ports` (default [80, 443]) that the master would refuse, and drains established ones for up to `drain` (default \"5m\") after a switchover; it requires at least two load balancers. `probe` is a URL, or an object with the options of `probe.http`, that the other nodes request to test the VIP; your security groups must allow that. As the host, `{NAME}` is replaced by the group's address of that name, as in `http://{public}/`. `configuration` is TOML text with any other keys of the group, such as `probe.interval`. `addresses` maps names to VIPs of these kinds: `elastic-ip`, allocated by the module unless it is in `allocation_ids`; `secondary-ip`, with an IPv4 or IPv6 `ip` in the load balancers' shared subnet, and `reserve` (default: `ipv6`) to create a subnet CIDR reservation for it; or `route`, with a `destination` (an IPv4 or IPv6 prefix outside the VPC, or a managed prefix list) and `route_tables` (a map with names of your choice). A group without addresses still elects a master."
  # An object type would drop a misspelt key without a word. main.tf puts in what is left out.
  type = any

  validation {
    condition     = try(length(keys(var.groups)) > 0, false)
    error_message = "Define at least one group, for example groups = { web = { priority = { lb-a = 200, lb-b = 100 }, addresses = { public = { kind = \"elastic-ip\" } } } }."
  }
  validation {
    condition = length(flatten([
      for group in var.groups : [
        [for key in keys(group) : key if !contains(["priority", "preempt", "preempt_delay", "seamless", "drain", "ports", "probe", "configuration", "addresses"], key)],
        [for address in try(values(group.addresses), []) : [for key in keys(address) : key if !contains(["kind", "ip", "reserve", "destination", "route_tables"], key)]],
      ]
    ])) == 0
    error_message = "Unknown keys in groups: ${join(", ", flatten([
      for name, group in var.groups : [
        [for key in keys(group) : "${key} in ${name}" if !contains(["priority", "preempt", "preempt_delay", "seamless", "drain", "ports", "probe", "configuration", "addresses"], key)],
        [for address in try(values(group.addresses), []) : [for key in keys(address) : "${key} in an address of ${name}" if !contains(["kind", "ip", "reserve", "destination", "route_tables"], key)]],
      ]
    ]))}. A group accepts priority, preempt, preempt_delay, seamless, drain, ports, probe, configuration and addresses. An address accepts kind, ip, reserve, destination and route_tables."
  }
  validation {
    condition     = alltrue([for name in flatten([for name, group in var.groups : concat([name], try(keys(group.addresses), []))]) : can(regex("^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$", name))])
    error_message = "A group or address name must have 1 to 63 letters, digits, '.', '-' or '_', and start with a letter or digit."
  }
  validation {
    condition = alltrue([
      for name in flatten([for group in var.groups : try(keys(group.priority), [])]) :
      try(var.nodes[name].role, var.existing_nodes[name].role, "unknown") == "balancer"
    ])
    error_message = "Each key of priority must name a load balancer in nodes or existing_nodes. A witness cannot have a priority, because it only votes."
  }
  validation {
    condition     = alltrue([for group in var.groups : try(length(group.priority) > 1, false)])
    error_message = "Each group needs a standby. Give at least two load balancers a priority, for example priority = { lb-a = 200, lb-b = 100 }."
  }
  validation {
    condition     = alltrue([for priority in flatten([for group in var.groups : try(values(group.priority), [])]) : try(priority >= 1 && priority <= 254 && floor(priority) == tonumber(priority), false)])
    error_message = "A priority must be an integer from 1 (lowest) to 254 (highest)."
  }
  validation {
    condition = alltrue([
      for group in var.groups : can(tostring(try(group.probe, null))) || try(group.probe.url != null && length(setsubtract(
        keys(group.probe), ["url", "host", "sni", "headers", "ca_file", "insecure", "status", "body", "proxy_protocol"]
      )) == 0, false)
    ])
    error_message = "probe must be a URL, or an object with url and optionally host, sni, headers, ca_file, insecure, status, body and proxy_protocol."
  }
  validation {
    condition = alltrue(flatten([
      for group in var.groups : [
        for host in try(regex("^\\w+://\\{(.*?)\\}", try(group.probe.url, group.probe)), []) :
        try(group.addresses[host].kind != "route", false) || can(regex("^[0-9.]+/32$|/128$", group.addresses[host].destination))
      ]
    ]))
    error_message = "In a probe's URL, {NAME} must name one of the group's addresses. A route must lead to a single address."
  }
  validation {
    condition     = alltrue([for group in var.groups : try(group.configuration, null) == null || try(length(regexall("(?m)^\\s*\\[", group.configuration)) == 0, false)])
    error_message = "A group's configuration must be TOML text without table headers, for example \"probe.interval = '5s'\"."
  }
  validation {
    condition     = alltrue([for group in var.groups : try(group.preempt, null) == null || can(tobool(group.preempt))])
    error_message = "preempt must be true or false."
  }
  validation {
    condition = alltrue([
      for group in var.groups :
      try(group.seamless, null) == null || try(tobool(group.seamless) == false, false) ||
      try(tobool(group.seamless) && length(group.priority) >= 2 && length(group.addresses) > 0, false)
    ])
    error_message = "seamless must be true or false. seamless = true requires a group with at least two load balancers and one address."
  }
  validation {
    condition = alltrue([
      for address in flatten([for group in var.groups : try(values(group.addresses), [])]) :
      try(address.kind, "") == "elastic-ip" ? try(address.ip, null) == null && try(address.destination, null) == null :
      try(address.kind, "") == "secondary-ip" ? can(cidrhost("${address.ip}/32", 0)) && can(tobool(try(address.reserve, null))) && try(address.destination, null) == null :
      try(address.kind, "") == "route" ? try(address.destination, null) != null && try(length(address.route_tables) > 0, false) && try(address.ip, null) == null : false
    ])
    error_message = "An address must have one of these forms: { kind = \"elastic-ip\" }, { kind = \"secondary-ip\", ip = \"10.0.1.50\" } or { kind = \"route\", destination = \"192.168.255.1/32\", route_tables = { a = \"rtb-0abc\" } }. ip and destination may be IPv6, but EC2 has no Elastic IP for IPv6."
  }
  validation {
    condition = alltrue([
      for address in flatten([for group in var.groups : try(values(group.addresses), [])]) :
      try(address.kind, "") != "route" || can(cidrhost(address.destination, 0)) || can(regex("^pl-", address.destination))
    ])
    error_message = "A route's destination must be a prefix such as \"192.168.255.1/32\" or \"fd12:3456::1/128\", or a managed prefix list such as \"pl-0abc\"."
  }
  validation {
    condition = !anytrue([
      for address in flatten([for group in var.groups : try(values(group.addresses), [])]) :
      try(split("/", address.destination)[1] >= 32 && cidrhost("${split("/", address.destination)[0]}/32", 0) == "fd00:ec2::", false)
    ])
    error_message = "EC2 reserves fd00:ec2::/32 for its own services. Choose a different destination, such as \"fd12:3456::1/128\"."
  }
  validation {
    condition = length(distinct([
      for address in flatten([for group in var.groups : try(values(group.addresses), [])]) :
      try(cidrhost("${address.ip}/128", 0), cidrsubnet(address.destination, 0, 0), coalesce(try(address.ip, null), try(address.destination, null)), "")
      if try(address.kind, "") != "elastic-ip"
    ])) == length([for address in flatten([for group in var.groups : try(values(group.addresses), [])]) : address if try(address.kind, "") != "elastic-ip"])
    error_message = "The same ip or destination appears more than once in groups. Remove the duplicate."
  }
}

variable "ipv6" {
  description = "Gives each new node in a dual-stack subnet its own IPv6 address, and allows outbound IPv6 traffic. Required for IPv6 VIPs. Heartbeats and API calls still use IPv4."
  type        = bool
  default     = false
  nullable    = false
}

variable "allocation_ids" {
  description = "Existing Elastic IPs, by \"GROUP/ADDRESS\": { \"web/public\" = aws_eip.web.allocation_id }. Destroying the module does not release them. Do not associate them with `aws_eip_association` or with arguments of `aws_eip`, because vipward manages the association."
  type        = map(string)
  default     = {}

  validation {
    condition     = alltrue([for key in keys(var.allocation_ids) : try(var.groups[split("/", key)[0]].addresses[split("/", key)[1]].kind, "none") == "elastic-ip"])
    error_message = "Each key of allocation_ids must name an elastic-ip address in groups as \"GROUP/ADDRESS\", for example \"web/public\"."
  }
}

# The variable kms_key_arn explains the type of that attribute.
variable "arbiter" {
  description = "Storage tiebreaker for a two-node cluster. `kind` is `s3` or `dynamodb`. The module creates the bucket or table, unless `bucket` or `table` names an existing one. That name must be known at plan time: use `aws_s3_bucket.x.bucket`, not `.id`. `kms_key_arn` is the customer-managed key that encrypts the bucket or table, if any; the module applies it to the one that it creates. `lease` is the duration of the arbiter's vote."
  type = object({
    kind        = string
    bucket      = optional(string)
    table       = optional(string)
    lease       = optional(string)
    kms_key_arn = optional(any, false)
  })
  default = null

  validation {
    condition     = var.arbiter == null || contains(["s3", "dynamodb"], try(var.arbiter.kind, ""))
    error_message = "arbiter.kind must be \"s3\" or \"dynamodb\"."
  }
}

variable "api_access" {
  description = "How a load balancer reaches the EC2 API while it does not own the VIP. `own-address`: each new node gets its own Elastic IP, and VIPs are bound to secondary private addresses. `endpoint`: the module creates interface endpoints in the nodes' subnets for EC2, SSM, `ssmmessages` (with `session_manager` and new nodes) and SNS (with `alarms`). `network`: you provide a NAT gateway or endpoints. Changing to `own-address` after the first apply interrupts service."
  type        = string
  default     = "own-address"

  validation {
    condition     = contains(["own-address", "endpoint", "network"], var.api_access)
    error_message = "api_access must be \"own-address\", \"endpoint\" or \"network\"."
  }
  validation {
    condition     = var.api_access != "own-address" || !anytrue([for node in var.existing_nodes : node.role == "balancer"])
    error_message = "api_access = \"own-address\" does not support load balancers in existing_nodes: after losing the Elastic IP, they would be unable to reach the EC2 API. Use \"endpoint\", or \"network\" if every load balancer can reach the API without the VIP."
  }
}

variable "package" {
  description = "vipward's Debian package for the nodes' architecture. `url` is an `https://` URL, or `s3://BUCKET/KEY` in this region, and `sha256` is its checksum. `kms_key_arn` is the customer-managed key that encrypts the bucket, if any. Omit the package if the image includes vipward or you use a released module."
  type = object({
    url         = string
    sha256      = string
    kms_key_arn = optional(string)
  })
  default = null

  validation {
    condition     = var.package == null || can(regex("^(https|s3)://[^/]+/.+", var.package.url))
    error_message = "package.url must start with https:// or s3://BUCKET/."
  }
  validation {
    condition     = var.package == null || can(regex("^[0-9a-f]{64}$", var.package.sha256))
    error_message = "package.sha256 must be 64 lowercase hexadecimal digits, as printed by `sha256sum vipward_*.deb`."
  }
  validation {
    condition     = var.package != null || var.ami_id != null || length(var.nodes) == 0 || fileexists("${path.module}/packages.json")
    error_message = "The default Debian image does not include vipward. Set package, or set ami_id to an image that includes vipward."
  }
}

variable "preinstalled" {
  description = "Confirms that the image in `ami_id` and all existing nodes have vipward. The plan then does not warn of a missing `package`, and a released module does not install its own."
  type        = bool
  default     = false
  nullable    = false
}

variable "configuration" {
  description = "Additional vipward.toml text, such as `[timing]`, `[cloud]` (except `provider` and `region`), `[[checks]]`, `[hooks]` and `[[lvs.services]]`. Unknown keys fail the plan; `vipward check` validates the rest before a node loads it."
  type        = string
  default     = ""

  validation {
    condition     = !can(regex("(?m)^\\s*(\\[\\[(nodes|groups)\\]\\]|\\[(security|arbiter)\\])", var.configuration))
    error_message = "The module generates [[nodes]], [[groups]], [security] and [arbiter] from its variables. Remove these tables from configuration; a group has its own configuration attribute."
  }
  validation {
    condition     = !can(regex("^(\\s*(#.*)?\\n)*\\s*[a-z_]+\\s*=", var.configuration))
    error_message = "configuration must start with a table header, such as [timing]. A key before the first header would become part of a generated table."
  }
}

variable "setup" {
  description = "Shell script that installs your load balancer. Each new load balancer runs it as root at first boot, before vipward starts. It is repeated until it exits with 0, so it must be safe to run again. Leave it empty if the image includes the load balancer."
  type        = string
  default     = ""
}

variable "ami_id" {
  description = "AMI for new nodes: Debian 12 or 13, or Ubuntu 22.04 or later, matching their architecture. Defaults to the latest image of `debian_release`; pin it in production. Required in China and GovCloud. Changing it replaces no node. The ID must be known at plan time, so build the image in an earlier apply."
  type        = string
  default     = null
}

variable "debian_release" {
  description = "Debian release of the default image: 12 or 13. By default, a new cluster gets 13, and an existing cluster keeps its release. Changing it replaces no node."
  type        = number
  default     = null

  validation {
    condition     = contains([12, 13], coalesce(var.debian_release, 13))
    error_message = "debian_release must be 12 or 13. For a different system, set ami_id."
  }
  validation {
    condition     = var.debian_release == null || var.ami_id == null
    error_message = "debian_release selects the default image, so it has no effect with ami_id. Remove one of them."
  }
}

variable "instance_type" {
  description = "Instance type of new load balancers, x86 or ARM. A witness defaults to `t3.micro`, or `t4g.micro` on ARM. Changing it replaces no node."
  type        = string
  default     = "t3.small"
}

variable "volume_size" {
  description = "Size of each new node's encrypted root volume, in GiB. Defaults to the image's size."
  type        = number
  default     = null
}

variable "security_group_ids" {
  description = "Additional security groups for new load balancers, to allow client traffic. Replacing a group blocks the clients of all load balancers, so give yours the `lifecycle` block from `examples/minimal`."
  type        = list(string)
  default     = []
}

variable "admin_security_group_ids" {
  description = "Additional security groups for all new nodes, including the witness, to allow SSH."
  type        = list(string)
  default     = []
}

variable "session_manager" {
  description = "Enables login to new nodes through AWS Session Manager, without SSH or an open port. Anyone allowed to call `ssm:StartSession` on a node has root access. Debian nodes install the agent at first boot. With `api_access = \"endpoint\"`, this adds an endpoint, and the image must include the agent."
  type        = bool
  default     = true
}

variable "key_name" {
  description = "EC2 key pair for SSH access to new nodes. Changing it replaces no node."
  type        = string
  default     = null
}

variable "port" {
  description = "TCP port for heartbeats and elections, open only between the nodes. It cannot be changed after the first apply."
  type        = number
  default     = 7400
}

variable "lvs_sync" {
  description = "Opens UDP port 4789 between the nodes for LVS connection synchronization. Required if `configuration` sets `sync = true` in `[lvs]`."
  type        = bool
  default     = false
}

variable "key_parameter" {
  description = "Name of a Parameter Store SecureString that contains the cluster key (`vipward keygen`). It must be known at plan time: use `aws_ssm_parameter.x.name`, not `.id`. By default the module generates a key, which appears in neither the state nor the plan."
  type        = string
  default     = null

  validation {
    condition     = !startswith(coalesce(var.key_parameter, "-"), "arn:")
    error_message = "key_parameter must be the name of a parameter in this account and region, such as /shop/vipward-key, and not its ARN. Use aws_ssm_parameter.x.name."
  }
}

# The ARN of a key from the same apply is unknown at plan time, and Terraform cannot tell whether an unknown string is null.
# It can tell that a string is not `false`, so with that default, `count` may depend on whether a key is given.
variable "kms_key_arn" {
  description = "ARN of your own KMS key for the cluster key in Parameter Store. By default, the module creates a KMS key, unless `key_parameter` is set. Required if a customer-managed key encrypts `key_parameter`. If the ARN is the output of a module in the same apply, wrap it in `tostring()`."
  type        = any
  default     = false
  nullable    = false

  validation {
    condition     = var.kms_key_arn == false || can(regex("^arn:[^:]+:kms:[^:]+:[0-9]+:key/", var.kms_key_arn))
    error_message = "kms_key_arn must be a key ARN, such as arn:aws:kms:eu-west-1:111122223333:key/0abc, because IAM policies cannot grant access by alias ARN. Use aws_kms_key.x.arn, or the alias's target_key_arn."
  }
}

variable "imds_users" {
  description = "Names of further local users that may reach the instance metadata service (IMDS) on new nodes, such as `cwagent`. They get the node's role, which can read the cluster key. `root`, `vipward` and `ec2-instance-connect` always have access. A rollout deploys a change."
  type        = set(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for user in var.imds_users : can(regex("^[a-zA-Z_][a-zA-Z0-9._-]{0,31}$", user))])
    error_message = "Each entry of imds_users must be a user's name, with 1 to 32 letters, digits, '.', '-' or '_', that starts with a letter or '_'."
  }
}

variable "accept_loss_of_zone" {
  description = "Allows a layout in which losing one availability zone loses the quorum, for example in a region with only two zones."
  type        = bool
  default     = false
}

variable "self_healing" {
  description = "Names of new nodes that EC2 replaces automatically when their instance fails. Each gets its own Auto Scaling group. Enabling it replaces the instance, so add one node per apply."
  type        = set(string)
  default     = []

  validation {
    condition     = length(setsubtract(var.self_healing, keys(var.nodes))) == 0
    error_message = "self_healing contains names that are not in nodes: ${join(", ", setsubtract(var.self_healing, keys(var.nodes)))}."
  }
}

variable "alarms" {
  description = "Publishes vipward's alarms (except severity `note`) and the EC2 status check failures of new nodes to SNS. `emails` lists subscribers, who must confirm. `topic_arn` selects an existing topic in this region; by default the module creates one. An `on_alarm` hook in `configuration` replaces the module's hook. `{}` creates a topic without subscribers."
  type = object({
    topic_arn = optional(string)
    emails    = optional(list(string), [])
  })
  default = null
}

variable "permissions_boundary" {
  description = "ARN of a permissions boundary for the new nodes' roles."
  type        = string
  default     = null
}

variable "tags" {
  description = "Tags for the resources that the module creates. No tag can override `vipward:cluster`, which is the cluster's original name."
  type        = map(string)
  default     = {}
}
