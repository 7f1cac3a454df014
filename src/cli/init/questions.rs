//! Asks on the terminal for the options that are missing, and validates each answer when it is given.

use std::io::{BufRead, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr as _;

use clap::ValueEnum as _;

use super::host::HostFacts;
use super::options::{ClusterArgs, DEFAULT_PORT};
use super::report::SCREEN_WIDTH;
use super::values::{self, Arbiter, Balancer, Host, NodeArg, ProbeArg, VIP_FORMS, Vip, list};
use crate::cli::prerequisites::script::LiveVip;
use crate::cli::wrap;

/// Completes `args` with answers from `input`. Asks nothing if the options are sufficient.
pub(super) fn complete(
    args: &mut ClusterArgs,
    host: &HostFacts,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> Result<(), String> {
    args.validate()?;
    if args.missing().is_empty() {
        return Ok(());
    }

    let mut dialogue = Dialogue { args, input, output };
    dialogue.load_balancers(host)?;
    dialogue.tiebreaker(host)?;
    dialogue.vips(host)?;
    dialogue.region(host)?;
    dialogue.balancer(host)?;
    dialogue.ports(host)?;
    dialogue.secondary_addresses(host)?;
    dialogue.recommended_features()?;
    dialogue.metrics()
}

struct Dialogue<'a> {
    args: &'a mut ClusterArgs,
    input: &'a mut dyn BufRead,
    output: &'a mut dyn Write,
}

impl Dialogue<'_> {
    fn load_balancers(&mut self, host: &HostFacts) -> Result<(), String> {
        if !self.args.nodes.is_empty() {
            return Ok(());
        }

        let is_local = |node: &NodeArg| host.is_this_machine(&node.host);
        let own = host.balancer_address().filter(|_| !self.args.witness.iter().any(is_local));
        let question = match own {
            Some(own) => format!(
                "This machine is {own}.\nThe other load balancers (private IPs, separated by commas)"
            ),
            None => "Load balancers (IP addresses or instance IDs, separated by commas)".to_owned(),
        };

        self.ask(&question, None, |args, text| {
            args.nodes = list(text, NodeArg::from_str)?;
            if let Some(own) = own.filter(|_| !args.nodes.iter().any(is_local)) {
                let host = Host::Address(values::default_link(own.into()));
                args.nodes.insert(0, NodeArg { name: None, host });
            }
            Ok(())
        })
    }

    fn tiebreaker(&mut self, host: &HostFacts) -> Result<(), String> {
        if !self.args.lacks_tiebreaker() {
            return Ok(());
        }

        // Bucket names are shared by all accounts.
        let suffix = host.instance.as_ref().and_then(|_| getrandom::u32().ok());
        let bucket = suffix.map(|suffix| format!("s3=vipward-{suffix:08x}"));
        let question = "Two load balancers need a tiebreaker, which is a third machine or AWS storage.\n\
                        Its IP address, s3=BUCKET or dynamodb=TABLE";

        self.ask(question, bucket.as_deref(), |args, text| {
            if text.starts_with("s3=") || text.starts_with("dynamodb=") {
                Arbiter::from_str(text).map(|arbiter| args.arbiter = Some(arbiter))
            } else {
                NodeArg::from_str(text).map(|witness| args.witness = Some(witness))
            }
        })
    }

    fn vips(&mut self, host: &HostFacts) -> Result<(), String> {
        // With several VIPs, the answer would not show which one is meant.
        let may_be_live = matches!(self.args.vips[..], [] | [Vip::ElasticIp { .. }]);
        let mut live_ip = host.public_ip().filter(|_| may_be_live && !self.args.active_active);
        if let Some(ip) = live_ip {
            let question =
                format!("Is this machine's public IP, {ip}, the VIP that should fail over?");
            live_ip = self.confirm(&question, "yes")?.then_some(ip);
        }

        if self.args.vips.is_empty() && live_ip.is_some() {
            self.ask("Its allocation ID (EC2 console, Elastic IPs)", None, |args, text| {
                let text = text.strip_prefix("elastic-ip=").unwrap_or(text);
                values::elastic_ip(text).map(|vip| args.vips = vec![vip])
            })?;
        } else if self.args.vips.is_empty() {
            let question = format!("A VIP is {VIP_FORMS}.\nVIPs, separated by spaces");
            self.ask(&question, None, |args, text| {
                let text = text.split(',').map(str::trim).collect::<Vec<_>>().join(",");
                args.vips = text.split_whitespace().map(Vip::from_str).collect::<Result<_, _>>()?;
                Ok(())
            })?;
        }

        let allocation_id = self.args.vips.iter().find_map(Vip::allocation_id).map(str::to_owned);
        self.args.live_vip =
            allocation_id.zip(live_ip).map(|(allocation_id, ip)| LiveVip { allocation_id, ip });
        Ok(())
    }

    fn region(&mut self, host: &HostFacts) -> Result<(), String> {
        self.args.assume_region(host);
        if self.args.lacks_region() {
            self.ask("AWS region (such as eu-west-1)", None, |args, text| {
                args.region = Some(text.to_owned());
                Ok(())
            })?;
        }
        Ok(())
    }

    fn balancer(&mut self, host: &HostFacts) -> Result<(), String> {
        if self.args.balancer.is_none() && !host.has_two_programs {
            let running = host.balancer.and_then(Balancer::proxy).map(|it| it.name());
            self.ask("Load balancer software (nginx, haproxy or lvs)", running, |args, text| {
                Balancer::from_str(text, true).map(|it| args.balancer = Some(it))
            })?;
        }

        if self.args.lacks_real_servers() {
            self.ask("Real servers (IP or IP:PORT, separated by commas)", None, |args, text| {
                list(text, values::real_server).map(|it| args.real_servers = it)
            })?;
        }
        if self.args.is_lvs_on_ec2() && self.args.route_tables.is_empty() {
            let question = "To let the real servers see the clients' addresses, their route tables (rtb-ID,...)";
            let default = (!self.args.lacks_route_tables()).then_some("none");
            self.ask(question, default, |args, text| match Some(text) == default {
                true => Ok(()),
                false => list(text, values::route_table).map(|tables| args.route_tables = tables),
            })?;
        }
        if self.args.lacks_client_subnets() {
            let question =
                "The VPC's subnets that have clients (CIDR blocks, separated by commas, or none)";
            self.ask(question, None, |args, text| match text {
                "none" => Ok(()),
                _ => list(text, values::subnet).map(|it| args.client_subnets = it),
            })?;
        }
        Ok(())
    }

    fn ports(&mut self, host: &HostFacts) -> Result<(), String> {
        if !self.args.ports.is_empty() {
            return Ok(());
        }
        if let Some(port) = self.args.discovered_port(host) {
            self.args.ports = vec![port];
            return Ok(());
        }

        let default = host.port.unwrap_or(DEFAULT_PORT).to_string();
        let is_lvs = self.args.balancer == Some(Balancer::Lvs);
        let question = if is_lvs {
            "The service's TCP ports (separated by commas)"
        } else {
            "The service's TCP port"
        };
        self.ask(question, Some(&default), |args, text| {
            let port = |text: &str| {
                text.trim()
                    .parse()
                    .map(NonZeroU16::get)
                    .map_err(|_| "enter a number from 1 to 65535".to_owned())
            };
            args.ports = if is_lvs { list(text, port)? } else { vec![port(text)?] };
            Ok(())
        })
    }

    fn secondary_addresses(&mut self, host: &HostFacts) -> Result<(), String> {
        if let Some(ip) = host.public_ip()
            && self.args.vips.iter().any(Vip::uses_primary_address)
        {
            let reason = match self.args.live_vip {
                Some(_) => "The VIP needs a second private address on each node, so that the first can have\n\
                            the node's own public IP."
                    .to_owned(),
                None => format!(
                    "The Elastic IP would displace this node's public IP {ip}, unless it\nis bound to a second \
                     private address."
                ),
            };
            let question = format!(
                "{reason}\nAn unused address in each subnet ({}, or none)",
                secondary_example(&self.args.nodes)
            );
            self.ask(&question, None, |args, text| {
                let vip = args.vips.iter_mut().find(|it| it.uses_primary_address());
                if let Some(Vip::ElasticIp { private_ips, .. }) = vip.filter(|_| text != "none") {
                    *private_ips = list(text, values::private_ip)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn recommended_features(&mut self) -> Result<(), String> {
        if !self.args.seamless && !self.args.no_seamless && self.args.can_bridge() {
            self.args.no_seamless = !self.confirm(
                "Let the standby serve as soon as the load balancer fails (seamless)?",
                "yes",
            )?;
        }

        if !self.args.probes.is_empty() || self.args.no_probe {
            return Ok(());
        }
        if self.args.has_default_probes() {
            let question = "Probe the VIP over HTTP from the other nodes, to detect outages?";
            match self.confirm(question, "yes")? {
                true => self.args.probes = vec![ProbeArg::Auto],
                false => self.args.no_probe = true,
            }
            return Ok(());
        }

        let request = match self.args.active_active {
            true => "Each VIP's public IP or URL, in order, separated by spaces",
            false => "The VIP's public IP, or the service's URL",
        };
        let question =
            format!("The other nodes can probe the VIP over HTTP, to detect outages.\n{request}");
        self.ask(&question, Some("no probe"), |args, text| {
            args.no_probe = text == "no probe";
            if !args.no_probe {
                args.probes =
                    text.split_whitespace().map(|it| probe(args, it)).collect::<Result<_, _>>()?;
            }
            Ok(())
        })
    }

    fn metrics(&mut self) -> Result<(), String> {
        if !self.args.expose_metrics {
            let question = "Expose the metrics and the status page on port 7401, without a login?";
            self.args.expose_metrics = self.confirm(question, "no")?;
        }
        Ok(())
    }

    fn confirm(&mut self, question: &str, default: &str) -> Result<bool, String> {
        self.ask(question, Some(default), |_, text| match text.to_lowercase().as_str() {
            "y" | "yes" => Ok(true),
            "n" | "no" => Ok(false),
            _ => Err("answer yes or no".to_owned()),
        })
    }

    /// Repeats the question until `apply` accepts the answer, and the result agrees with the earlier answers.
    fn ask<T>(
        &mut self,
        question: &str,
        default: Option<&str>,
        apply: impl Fn(&mut ClusterArgs, &str) -> Result<T, String>,
    ) -> Result<T, String> {
        let hint = default.map(|it| format!(" [{it}]")).unwrap_or_default();
        let prompt = wrap::prose(&format!("{question}{hint}:"), SCREEN_WIDTH);
        loop {
            let _ = write!(self.output, "{prompt} ");
            let mut line = String::new();
            let read = self.input.read_line(&mut line);
            if read.map_err(|error| format!("cannot read the answer: {error}"))? == 0 {
                return Err("the input ended before all questions were answered".to_owned());
            }
            let Some(answer) = Some(line.trim()).filter(|it| !it.is_empty()).or(default) else {
                continue;
            };

            let mut changed = self.args.clone();
            match apply(&mut changed, answer).and_then(|value| changed.validate().map(|()| value)) {
                Ok(value) => {
                    *self.args = changed;
                    return Ok(value);
                }
                Err(why) => {
                    let _ = writeln!(self.output, "{why}");
                }
            }
        }
    }
}

/// An address near each node's own. It is not a default, because a wrong guess could shadow a backend.
fn secondary_example(nodes: &[NodeArg]) -> String {
    let near = |node: &NodeArg| {
        let Host::Address(SocketAddr::V4(link)) = node.host else { return None };
        let [first, second, third, host] = link.ip().octets();
        Some(Ipv4Addr::new(first, second, third, if host < 240 { host + 10 } else { host - 10 }))
    };

    let example: Option<Vec<String>> =
        nodes.iter().map(|node| near(node).map(|ip| ip.to_string())).collect();
    example.map_or("separated by commas".to_owned(), |ips| format!("such as {}", ips.join(",")))
}

/// Parses a public IP or a URL.
fn probe(args: &ClusterArgs, text: &str) -> Result<ProbeArg, String> {
    let url = match text.parse::<Ipv4Addr>() {
        Ok(ip) => args.service_url(IpAddr::V4(ip)).ok_or("enter a URL for this port")?,
        Err(_) => text.parse().map_err(|error| format!("{error}"))?,
    };
    Ok(ProbeArg::Url(Box::new(url)))
}
