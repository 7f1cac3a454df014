//! A valid configuration file for tests to modify.

/// A valid configuration with two load balancers and a witness.
pub const VALID_CONFIG: &str = r#"cluster = "web-prod"
node = "lb-a"
[timing]
heartbeat_interval = "200ms"
misses = 3
[security]
key_file = "/etc/vipward/cluster.key"
[[nodes]]
name = "lb-a"
links = ["10.0.1.10:7400", "10.0.9.10:7400"]
instance_id = "i-0aaa"
network_interface_id = "eni-0aaa"
[[nodes]]
name = "lb-b"
links = ["10.0.1.11:7400", "10.0.9.11:7400"]
[[nodes]]
name = "witness"
role = "witness"
links = ["10.0.2.5:7400"]
[[groups]]
name = "web"
priority = { lb-a = 200, lb-b = 100 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0abc" }]
[cloud]
provider = "aws"
[limits]
moves_per_hour = 12
[[checks]]
name = "nginx"
http = "http://127.0.0.1:80/healthz"
interval = "1s"
fatal = true
[admin]
listen = "127.0.0.1:7401"
[state]
journal_size = "64MiB"
[telemetry]
log = "json"
"#;

/// [`VALID_CONFIG`] with the first occurrence of `old` replaced by `new`. Panics if `old` does not occur.
pub fn config_with(old: &str, new: &str) -> String {
    assert!(VALID_CONFIG.contains(old), "{old} is not in the file");
    VALID_CONFIG.replacen(old, new, 1)
}
