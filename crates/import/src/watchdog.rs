//! Recognises check scripts that force a failover by stopping keepalived.
//!
//! The script is evaluated with the service running, dead, and dead until restarted. It is understood only if each of
//! its statements is known and is reached in one of these cases.

use std::collections::{BTreeMap, BTreeSet};

use vipward_sys::quoting::shell_word;

use crate::checks::{CheckKind, probe};
use crate::sandbox::{SERVICES, privileged};
use crate::scripts::{Inspection, tokens};
use crate::shell::{Condition, Statement, assignment, file_name, substitution, variable};

/// A script that stops keepalived exactly when one probe fails.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Watchdog {
    pub(crate) probe: CheckKind,
    /// The line that first tries to start the service.
    pub(crate) restart: Option<usize>,
    /// The seconds that the script sleeps before it stops keepalived.
    pub(crate) wait: u32,
}

/// The place where a command names keepalived, if it may also stop it.
pub(crate) fn stops_keepalived(inspection: &Inspection) -> Option<String> {
    const VERBS: [&str; 7] = ["stop", "restart", "disable", "kill", "killall", "pkill", "killproc"];
    let stops = |line: &str| tokens(line).any(|token| VERBS.contains(&file_name(token)));
    let names = |line: &str| tokens(line).any(is_keepalived);
    inspection.find(stops)?;
    inspection.find(|line| stops(line) && names(line)).or_else(|| inspection.find(names))
}

fn is_keepalived(word: &str) -> bool {
    ["keepalived", "keepalived.service", "keepalived.pid"].contains(&file_name(word))
        && !word.ends_with("/etc/keepalived")
}

/// Evaluates a script. The error is the first line that is not understood, if one line is the cause.
pub(crate) fn understand(statements: &[Statement]) -> Result<Watchdog, Option<usize>> {
    let running = Run { up: true, ..Run::default() }.evaluate(statements)?;
    let dead = Run::default().evaluate(statements)?;
    let revived = Run { revives: true, ..Run::default() }.evaluate(statements)?;
    let runs = [&running, &dead, &revived];
    let is_reached = |index: &usize| runs.iter().any(|run| run.reached.contains(index));
    if let Some((_, unreached)) = statements.iter().enumerate().find(|(at, _)| !is_reached(at)) {
        return Err(Some(unreached.line));
    }
    let is_idle = !running.stopped && !running.failed && running.restart.is_none();
    match dead.probe {
        Some(probe) if is_idle && dead.stopped => {
            Ok(Watchdog { probe, restart: dead.restart, wait: dead.wait })
        }
        Some(_) | None => Err(None),
    }
}

/// Whether expanding a word runs nothing except `date`.
fn is_inert(word: &str) -> bool {
    let is_date = |rest: &str| {
        rest.split_once(')').is_some_and(|(inner, _)| {
            inner.split(' ').next() == Some("date") && !inner.contains([';', '|', '&', '`', '\n'])
        })
    };
    word != "|" && word.split("$(").skip(1).all(is_date)
}

/// The check for a list of processes or sockets that `grep` filters. It passes if a line remains.
fn filtered_list(words: &[&str]) -> Option<CheckKind> {
    let commands: Vec<&[&str]> = words.split(|word| *word == "|").collect();
    let (list, filters) = commands.split_first()?;
    let is_list = match file_name(list.first()?) {
        // Without this filter, the pipeline finds itself.
        "ps" => filters.iter().any(|filter| *filter == ["grep", "-v", "grep"]),
        "netstat" | "ss" => !filters.is_empty() && privileged(list).is_none(),
        _ => false,
    };

    let is_filter = |filter: &&[&str]| match filter {
        ["grep", pattern] | ["grep", "-v" | "-w" | "-i" | "-E", pattern] => {
            !pattern.starts_with('-')
        }
        _ => false,
    };
    if !is_list || !filters.iter().all(is_filter) || words.iter().any(|word| word.contains('$')) {
        return None;
    }

    let quote = |word: &&str| if *word == "|" { "|".to_owned() } else { shell_word(word) };
    let line = words.iter().map(quote).collect::<Vec<_>>().join(" ") + " | grep -q .";
    Some(CheckKind::Command(vec!["/bin/sh".to_owned(), "-c".to_owned(), line]))
}

/// What is known about a variable or a command's output.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Value {
    Count {
        zero: bool,
    },
    Text {
        empty: bool,
    },
    /// Text that does not depend on the service, such as a timestamp.
    Unrelated,
}

/// An open `if`.
struct Branch {
    /// Whether the `if` itself is executed.
    outer: bool,
    taken: bool,
}

/// One evaluation of the script.
#[derive(Default)]
struct Run {
    up: bool,
    /// Whether starting the service succeeds.
    revives: bool,
    probe: Option<CheckKind>,
    variables: BTreeMap<String, Value>,
    /// Whether the last exit status is non-zero.
    failed: bool,
    exited: bool,
    stopped: bool,
    restart: Option<usize>,
    wait: u32,
    reached: BTreeSet<usize>,
}

impl Run {
    fn evaluate(mut self, statements: &[Statement]) -> Result<Self, Option<usize>> {
        let mut branches: Vec<Branch> = Vec::new();
        let mut active = true;
        for (index, statement) in statements.iter().enumerate() {
            let unknown = Some(statement.line);
            if statement.opaque {
                return Err(unknown);
            }

            match (statement.words().as_slice(), statement.condition) {
                (["if"], Condition::Always) => {
                    branches.push(Branch { outer: active, taken: false })
                }
                (["then"], Condition::Always) => {
                    let branch = branches.last_mut().ok_or(unknown)?;
                    branch.taken = !self.failed;
                    active = branch.outer && branch.taken;
                }
                (["else"], Condition::Always) => {
                    let branch = branches.last_mut().ok_or(unknown)?;
                    active = branch.outer && !branch.taken;
                    branch.taken = true;
                }
                (["fi"], Condition::Always) => {
                    let branch = branches.pop().ok_or(unknown)?;
                    active = branch.outer;
                    self.failed &= branch.taken || !active || self.exited;
                }
                (words, condition) => {
                    let runs = match condition {
                        Condition::Always => true,
                        Condition::Success => !self.failed,
                        Condition::Failure => self.failed,
                    };
                    if !active || !runs || self.exited {
                        continue;
                    }
                    self.failed = !self.command(words, statement.line).ok_or(unknown)?;
                }
            }
            self.reached.insert(index);
        }

        if branches.is_empty() { Ok(self) } else { Err(None) }
    }

    /// Whether a command succeeds. `None` if it is not understood.
    fn command(&mut self, words: &[&str], line: usize) -> Option<bool> {
        let (negated, words) = words.strip_prefix(&["!"]).map_or((false, words), |it| (true, it));
        let words = words.strip_prefix(&["sudo"]).unwrap_or(words);
        let (program, arguments) = words.split_first()?;
        if let (Some((name, value)), []) = (assignment(program), arguments) {
            let value = self.value(value)?;
            self.variables.insert(name.to_owned(), value);
            return (!negated).then_some(!self.failed);
        }

        let is_literal = words.iter().all(|word| is_inert(word));
        let is_init = program.contains("/init.d/");
        let succeeds = match (file_name(program), arguments) {
            ("[", [test @ .., "]"]) | ("[[", [test @ .., "]]"]) => self.test(test)?,
            ("test", test) => self.test(test)?,
            ("exit", [code]) => {
                self.exited = true;
                code.parse::<u8>().ok()? == 0
            }
            ("sleep", [seconds]) => {
                let seconds: u32 = seconds.trim_end_matches('s').parse().ok()?;
                self.wait = self.wait.saturating_add(if self.stopped { 0 } else { seconds });
                true
            }
            ("echo" | "logger" | "true" | ":", _) if is_literal => true,
            ("systemctl", ["stop", unit])
            | ("service", [unit, "stop"])
            | ("killall" | "pkill", [unit] | ["-9" | "-15" | "-TERM" | "-x", unit]) => {
                self.stop(is_keepalived(unit))?
            }
            (unit, ["stop"]) if is_init => self.stop(is_keepalived(unit))?,
            ("kill", [pid] | ["-9" | "-15" | "-TERM", pid]) => {
                let lookup = substitution(pid)?;
                let words = lookup.words();
                self.stop(matches!(words.as_slice(), ["pidof" | "cat", it] if is_keepalived(it)))?
            }
            ("systemctl", ["start" | "restart", _]) | ("service", [_, "start" | "restart"]) => {
                self.start(line)
            }
            (_, ["start" | "restart"]) if is_init => self.start(line),
            (name, [] | ["-c" | "-f", _] | ["start"]) if self.is_service(name) => self.start(line),
            _ => self.ask(probe(words)?)?,
        };

        Some(succeeds != negated)
    }

    fn is_service(&self, name: &str) -> bool {
        SERVICES.contains(&name)
            || matches!(&self.probe, Some(CheckKind::Process(process)) if process == name)
    }

    fn stop(&mut self, is_keepalived: bool) -> Option<bool> {
        self.stopped |= is_keepalived;
        is_keepalived.then_some(true)
    }

    fn start(&mut self, line: usize) -> bool {
        self.restart.get_or_insert(line);
        self.up |= self.revives;
        self.up
    }

    /// Whether the service is up. A script with two different probes is not understood.
    fn ask(&mut self, probe: CheckKind) -> Option<bool> {
        (*self.probe.get_or_insert_with(|| probe.clone()) == probe).then_some(self.up)
    }

    fn test(&mut self, words: &[&str]) -> Option<bool> {
        let (word, expected) = match words {
            ["-z", word] | ["!", "-n", word] | [word, "=" | "==", ""] => {
                return self.is_empty(word);
            }
            [word, "-eq" | "-le" | "=" | "==", "0"] | [word, "-lt", "1"] => (word, true),
            [word, "-ne" | "-gt" | "!=", "0"] | [word, "-ge", "1"] => (word, false),
            _ => return None,
        };
        let Value::Count { zero } = self.value(word)? else { return None };
        Some(zero == expected)
    }

    fn is_empty(&mut self, word: &str) -> Option<bool> {
        let Value::Text { empty } = self.value(word)? else { return None };
        Some(empty)
    }

    /// Expands a word, and sets the exit status that an assignment of it has.
    fn value(&mut self, word: &str) -> Option<Value> {
        let failed = std::mem::take(&mut self.failed);
        if word == "$?" {
            return Some(Value::Count { zero: !failed });
        }
        if let Some(name) = variable(word) {
            return self.variables.get(name).copied();
        }
        if is_inert(word) {
            return Some(Value::Unrelated);
        }

        let statement = substitution(word)?;
        let words = statement.words();
        let (list, counts) = match words.as_slice() {
            [list @ .., "|", "wc", "-l" | "-w"] => (list, true),
            list => (list, false),
        };

        let (program, arguments) = list.split_first()?;
        let no_header = |option: &str| option.starts_with("--no-head");
        let (lookup, prints_count) = match (file_name(program), arguments) {
            ("ps", ["-C", name, option] | [option, "-C", name]) if no_header(option) => {
                (probe(&["pidof", *name])?, false)
            }
            ("pgrep", ["-c", name]) if !counts => (probe(&[*program, *name])?, true),
            ("pidof" | "pgrep", [_]) | ("pgrep", ["-x", _]) => (probe(list)?, false),
            _ => (filtered_list(list)?, false),
        };

        let down = !self.ask(lookup)?;
        self.failed = down && !counts;
        Some(if counts || prints_count {
            Value::Count { zero: down }
        } else {
            Value::Text { empty: down }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::statements;

    fn of(script: &str) -> Result<Watchdog, Option<usize>> {
        understand(&statements(script))
    }

    #[test]
    fn every_spelling_of_the_idiom_is_a_process_check() {
        let probe = CheckKind::Process("nginx".to_owned());
        let expected = Ok(Watchdog { probe, restart: None, wait: 0 });

        for stop in [
            "systemctl stop keepalived",
            "sudo /bin/systemctl stop keepalived.service",
            "service keepalived stop",
            "/etc/init.d/keepalived stop",
            "killall keepalived",
            "pkill -9 keepalived",
            "kill $(cat /run/keepalived.pid)",
        ] {
            for script in [
                format!("if ! pidof nginx >/dev/null; then\n{stop}\nfi"),
                format!("killall -0 nginx || {stop}"),
                format!("pgrep -x nginx\nif [ $? -ne 0 ]; then {stop}; exit 1; else exit 0; fi"),
                format!("N=`ps -C nginx --no-header |wc -l`\nif [ $N -eq 0 ];then {stop}\nfi"),
                format!("if [[ -z \"$(pidof nginx)\" ]]; then {stop}; fi"),
            ] {
                assert_eq!(of(&script), expected, "{script}");
            }
        }
    }

    #[test]
    fn a_restart_and_its_wait_are_reported() {
        let script = "if ! pidof nginx; then\n/usr/sbin/nginx\nsleep 3\n\
                      if ! pidof nginx; then killall keepalived; fi\nfi";
        let found = of(script).unwrap();
        assert_eq!((found.restart, found.wait), (Some(2), 3));
    }

    #[test]
    fn log_messages_are_ignored() {
        let script = "NOW=`date +%F`\nLOG=/var/log/ha\nif ! pidof nginx; then\n\
                      echo \"$NOW $(date) down\" >>$LOG\nkillall keepalived\nfi";
        assert_eq!(of(script).unwrap().probe, CheckKind::Process("nginx".to_owned()));
    }

    #[test]
    fn a_filtered_list_stays_the_probe() {
        for (list, test) in [
            ("ps -ef | grep 'nginx: master' | grep -v grep", "\"$(LIST)\" = \"\""),
            ("ss -ltn | grep :3306", "$(LIST | wc -l) -eq 0"),
        ] {
            let script =
                format!("[ {} ] && killall keepalived\nexit 0", test.replace("LIST", list));
            let words = ["/bin/sh".to_owned(), "-c".to_owned(), format!("{list} | grep -q .")];
            assert_eq!(of(&script).unwrap().probe, CheckKind::Command(words.to_vec()));
        }
    }

    #[test]
    fn anything_else_is_not_understood() {
        for (script, line) in [
            ("pidof nginx || killall keepalived\nrm /run/x", Some(2)),
            ("pidof nginx || killall keepalived\npidof haproxy || killall keepalived", Some(2)),
            ("pidof nginx || killall haproxy", Some(1)),
            ("N=$(ps -ef | grep nginx | wc -l)\n[ $N -eq 0 ] && killall keepalived", Some(1)),
            ("if [ $(pgrep -c nginx) -lt 2 ]; then killall keepalived; fi", Some(1)),
            ("[ -z \"$(ss -lp | grep nginx)\" ] && killall keepalived", Some(1)),
            ("pidof nginx || killall keepalived\necho x >>/etc/hosts", Some(2)),
            ("pidof nginx || killall keepalived\necho $(date; reboot)", Some(2)),
            ("pidof nginx && killall keepalived", None),
            ("killall keepalived", None),
        ] {
            assert_eq!(of(script), Err(line), "{script}");
        }
    }
}
