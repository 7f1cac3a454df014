//! Asks on the terminal for the options that are missing.

use std::io::{BufRead, Write};
use std::str::FromStr as _;

use clap::ValueEnum as _;

use super::ClusterArgs;
use super::values::{Arbiter, Balancer, NodeArg, VIP_FORMS, Vip, real_server, subnet};

/// Completes `args` with answers from `input`. Asks nothing if the options are sufficient.
pub(super) fn complete(
    args: &mut ClusterArgs,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> Result<(), String> {
    if args.missing().is_empty() {
        return Ok(());
    }
    let mut terminal = Terminal { input, output };
    if args.nodes.is_empty() {
        let question = "Load balancers (IP addresses or instance IDs, separated by commas)";
        args.nodes = terminal.ask(question, |text| list(text, NodeArg::from_str))?;
    }
    if args.lacks_tiebreaker() {
        let question =
            "Tiebreaker (the witness's IP address or instance ID, s3=BUCKET or dynamodb=TABLE)";
        (args.witness, args.arbiter) = terminal.ask(question, |text| {
            if text.starts_with("s3=") || text.starts_with("dynamodb=") {
                Ok((None, Some(Arbiter::from_str(text)?)))
            } else {
                Ok((Some(NodeArg::from_str(text)?), None))
            }
        })?;
    }
    if args.vip.is_none() {
        args.vip = Some(terminal.ask(&format!("VIP ({VIP_FORMS})"), Vip::from_str)?);
    }
    if args.lacks_region() {
        let question = "AWS region (such as eu-west-1)";
        args.region = Some(terminal.ask(question, |text| Ok(text.to_owned()))?);
    }
    if args.balancer.is_none() {
        let parse = |text: &str| Balancer::from_str(text, true);
        args.balancer =
            Some(terminal.ask("Load balancer software (nginx, haproxy or lvs)", parse)?);
    }
    if args.lacks_real_servers() {
        let question = "Real servers (IP or IP:PORT, separated by commas)";
        args.real_servers = terminal.ask(question, |text| list(text, real_server))?;
    }
    if args.needs_route_tables() && args.route_tables.is_empty() {
        let question = "The real servers' route tables, whose default route will point to the master (rtb-ID,...)";
        args.route_tables = terminal.ask(question, |text| list(text, |id| Ok(id.to_owned())))?;
    }
    if args.lacks_client_subnets() {
        let question =
            "The VPC's subnets that have clients (CIDR blocks, separated by commas, or none)";
        args.client_subnets = terminal.ask(question, |text| match text {
            "none" => Ok(Vec::new()),
            _ => list(text, subnet),
        })?;
    }
    Ok(())
}

fn list<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    text.split(',').map(|item| parse(item.trim())).collect()
}

struct Terminal<'a> {
    input: &'a mut dyn BufRead,
    output: &'a mut dyn Write,
}

impl Terminal<'_> {
    /// Repeats the question until the answer is valid or the input ends.
    fn ask<T>(
        &mut self,
        question: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        loop {
            let _ = write!(self.output, "{question}: ");
            let mut line = String::new();
            match self.input.read_line(&mut line) {
                Ok(0) => {
                    return Err("the input ended before all questions were answered".to_owned());
                }
                Ok(_) if line.trim().is_empty() => continue,
                Ok(_) => {}
                Err(error) => return Err(format!("cannot read the answer: {error}")),
            }
            match parse(line.trim()) {
                Ok(value) => return Ok(value),
                Err(why) => {
                    let _ = writeln!(self.output, "{why}");
                }
            }
        }
    }
}
