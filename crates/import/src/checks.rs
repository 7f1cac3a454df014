//! Recognises common `vrrp_script` commands and translates them into built-in `[[checks]]`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::command::{ScriptCommand, split};

/// The type and target of a health check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum CheckKind {
    Process(String),
    Unit(String),
    Tcp(SocketAddr),
    Http(String),
    Interface(String),
    Command(Vec<String>),
}

/// The health check that replaces a script.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct TranslatedCheck {
    pub(crate) kind: CheckKind,
    /// The time limit among its arguments.
    pub(crate) timeout: Option<Duration>,
    /// What differs, or was guessed.
    pub(crate) remark: Option<String>,
    /// Why it never did what it says.
    pub(crate) warning: Option<String>,
}

impl TranslatedCheck {
    fn of(kind: CheckKind) -> Self {
        Self { kind, timeout: None, remark: None, warning: None }
    }

    fn remarked(kind: CheckKind, remark: &str) -> Self {
        Self { remark: Some(remark.to_owned()), ..Self::of(kind) }
    }
}

/// The check that does what a script does.
pub(crate) fn found(run: &ScriptCommand, reverse: bool) -> TranslatedCheck {
    let needs_shell = operator(&run.line);
    let warning = needs_shell.map(|operator| {
        format!(
            "keepalived does not use a shell, so it passed \"{operator}\" as a literal argument. \
             The converted check treats it as shell syntax"
        )
    });
    if reverse {
        let command = CheckKind::Command(vec![
            shell(&run.line).into(),
            "-c".into(),
            format!("! {}", run.line),
        ]);
        return TranslatedCheck {
            warning,
            ..TranslatedCheck::remarked(
                command,
                "with \"reverse\", the check fails when the command succeeds",
            )
        };
    }
    let inner = of_shell(&run.words);
    let simple = inner.map_or_else(|| run.words.clone(), |line| split(line).unwrap_or_default());
    let line = inner.unwrap_or(&run.line);
    let found = if operator(line).is_some() { piped(line) } else { known(&simple) };
    let found = found.unwrap_or_else(|| {
        let kept = if needs_shell.is_some() {
            vec![shell(&run.line).to_owned(), "-c".to_owned(), run.line.clone()]
        } else {
            run.words.clone()
        };
        let remark = hidden(&run.line);
        TranslatedCheck { remark, ..TranslatedCheck::of(CheckKind::Command(kept)) }
    });
    TranslatedCheck { warning, ..found }
}

/// What of a command vipward's unit does not see.
pub(crate) fn hidden(line: &str) -> Option<String> {
    let folder = ["/root/", "/home/", "/tmp/"].into_iter().find(|folder| line.contains(folder))?;
    Some(format!(
        "vipward's systemd sandbox hides {folder}; move the files to another directory, such as \
         /usr/local/bin"
    ))
}

/// Which shell understands a line.
pub(crate) fn shell(line: &str) -> &'static str {
    if line.contains("[[ ") || line.contains("/dev/tcp/") { "/bin/bash" } else { "/bin/sh" }
}

/// What stands behind `-c` of a shell.
fn of_shell(words: &[String]) -> Option<&str> {
    const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];
    match words {
        [shell, flag, line] if flag == "-c" && SHELLS.contains(&file(shell)) => Some(line),
        _ => None,
    }
}

fn file(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// What of a line only a shell understands.
pub(crate) fn operator(line: &str) -> Option<&'static str> {
    let mut quote = None;
    let mut chars = line.chars().peekable();
    let mut before = ' ';
    while let Some(c) = chars.next() {
        let next = chars.peek().copied().unwrap_or(' ');
        match (quote, c) {
            (None | Some('"'), '\\') => {
                chars.next();
            }
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            (None | Some('"'), '`') => return Some("`"),
            (None | Some('"'), '$') if next == '(' => return Some("$("),
            (None, '|') => return Some(if next == '|' { "||" } else { "|" }),
            (None, '&') if next == '&' => return Some("&&"),
            // One in the middle of a word is a URL's, mostly.
            (None, '&') if next == ' ' || before == ' ' => return Some("&"),
            (None, '<') => return Some("<"),
            (None, '>') => return Some(">"),
            (None, ';') => return Some(";"),
            (_, _) => {}
        }
        before = c;
    }
    None
}

/// A line with a shell's operators that asks for an open port.
fn piped(line: &str) -> Option<TranslatedCheck> {
    if let Some((_, target)) = line.split_once("/dev/tcp/") {
        let mut parts =
            target.split(|c: char| c == '/' || c.is_whitespace() || c == '\'' || c == '"');
        let tcp = socket(parts.next()?, parts.next()?)?;
        return Some(TranslatedCheck::of(CheckKind::Tcp(tcp)));
    }
    let (list, filter) = line.split_once('|')?;
    let lists = ["ss", "netstat"].contains(&file(list.split_whitespace().next()?));
    let filters =
        filter.trim_start().starts_with("grep ") && !filter.contains(['|', ';', '&', '>']);
    let mut ports = filter.split(':').skip(1).filter_map(|text| {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        text.get(..digits)?.parse::<u16>().ok().filter(|port| *port != 0)
    });
    let port = ports
        .next()
        .filter(|_| lists && filters && !filter.contains("-v") && ports.next().is_none())?;
    let guess = "converted to a TCP connection check; the port was guessed from the grep pattern";
    Some(TranslatedCheck::remarked(
        CheckKind::Tcp(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), port)),
        guess,
    ))
}

fn socket(host: &str, port: &str) -> Option<SocketAddr> {
    let host = if host == "localhost" { "127.0.0.1" } else { host };
    Some(SocketAddr::new(host.parse().ok()?, port.parse().ok().filter(|port| *port != 0)?))
}

/// Programs that ask what vipward asks itself.
fn known(words: &[String]) -> Option<TranslatedCheck> {
    let (program, arguments) = words.split_first()?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match file(program) {
        "killall" | "pkill" => {
            let asks = arguments.iter().any(|word| ["-0", "-s0", "--signal=0"].contains(word));
            let rest = without(&arguments, &["-0", "-s0", "--signal=0", "-q", "-e", "-x"])?;
            // pkill finds a part of a name, which vipward does not look for.
            let whole = file(program) == "killall" || is_whole(&arguments, &rest);
            process(&rest).filter(|_| asks && whole)
        }
        "pidof" => process(&without(&arguments, &["-s", "-x", "-q"])?),
        "pgrep" => {
            let rest = without(&arguments, &["-x", "-o", "-n", "-c", "-l"])?;
            process(&rest).filter(|_| is_whole(&arguments, &rest))
        }
        "systemctl" => match without(&arguments, &["--quiet", "-q", "--no-pager"])?.as_slice() {
            ["is-active" | "status", unit] => self::unit(unit),
            _ => None,
        },
        "service" => match arguments.as_slice() {
            [unit, "status"] => self::unit(unit),
            _ => None,
        },
        "nc" | "ncat" | "netcat" => port(&arguments),
        "curl" => curl(&arguments),
        "wget" => wget(&arguments),
        _ => None,
    }
}

/// Whether pgrep and pkill, which find a part of a name, look for a whole one here.
fn is_whole(arguments: &[&str], names: &[&str]) -> bool {
    const PROGRAMS: [&str; 12] = [
        "apache2",
        "envoy",
        "haproxy",
        "httpd",
        "mariadbd",
        "mysqld",
        "named",
        "nginx",
        "postgres",
        "redis-server",
        "squid",
        "varnishd",
    ];
    arguments.contains(&"-x") || names.iter().all(|name| PROGRAMS.contains(name))
}

/// The arguments that are no flags, if all flags are of these.
fn without<'a>(arguments: &[&'a str], flags: &[&str]) -> Option<Vec<&'a str>> {
    let rest: Vec<&str> = arguments.iter().filter(|word| !flags.contains(word)).copied().collect();
    (!rest.iter().any(|word| word.starts_with('-'))).then_some(rest)
}

fn process(names: &[&str]) -> Option<TranslatedCheck> {
    let [name] = names else { return None };
    let name = file(name);
    let plain =
        |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '+' | '@');
    let is_name = !name.is_empty() && name.chars().all(plain);
    is_name.then(|| TranslatedCheck::of(CheckKind::Process(name.to_owned())))
}

fn unit(name: &str) -> Option<TranslatedCheck> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '@');
    if name.is_empty() || !name.chars().all(plain) {
        return None;
    }
    let service = if name.contains('.') { "" } else { ".service" };
    Some(TranslatedCheck::of(CheckKind::Unit(format!("{name}{service}"))))
}

fn port(arguments: &[&str]) -> Option<TranslatedCheck> {
    let (mut rest, mut timeout, mut probes) = (Vec::new(), None, false);
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match *word {
            "-w" => timeout = seconds(words.next()?),
            flags if flags.starts_with('-') => {
                let letters = flags.trim_start_matches('-');
                let (letters, limit) = letters.split_once('w').unwrap_or((letters, ""));
                if !letters.chars().all(|c| "zvn4".contains(c)) {
                    return None;
                }
                probes |= letters.contains('z');
                timeout = seconds(limit).or(timeout);
                if flags.ends_with('w') {
                    timeout = seconds(words.next()?);
                }
            }
            other => rest.push(other),
        }
    }
    let [host, port] = rest.as_slice() else { return None };
    let tcp = socket(host, port).filter(|_| probes)?;
    Some(TranslatedCheck { timeout, ..TranslatedCheck::of(CheckKind::Tcp(tcp)) })
}

fn seconds(text: &str) -> Option<Duration> {
    const HOUR: f64 = 3600.0;
    let value: f64 = text.parse().ok()?;
    (0.001..=HOUR).contains(&value).then(|| Duration::from_secs_f64(value))
}

fn curl(arguments: &[&str]) -> Option<TranslatedCheck> {
    let (mut url, mut timeout, mut fails) = (None, None, false);
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match *word {
            "--max-time" | "-m" => timeout = seconds(words.next()?),
            "--connect-timeout" | "-o" | "--output" => {
                words.next()?;
            }
            "--fail" => fails = true,
            "--silent" | "--show-error" | "--head" | "--location" => {}
            flags if flags.starts_with("--") => return None,
            flags if flags.starts_with('-') => {
                let letters = flags.get(1..)?;
                // The last of several may have a value.
                let (letters, last) = match letters.strip_suffix(['m', 'o']) {
                    Some(letters) => (letters, flags.chars().last()),
                    None => (letters, None),
                };
                if !letters.chars().all(|c| "sSfILv".contains(c)) {
                    return None;
                }
                fails |= letters.contains('f');
                match last {
                    Some('m') => timeout = seconds(words.next()?),
                    Some(_) => drop(words.next()?),
                    None => {}
                }
            }
            other => {
                if url.replace(other).is_some() {
                    return None;
                }
            }
        }
    }
    let kind = CheckKind::Http(http(url?)?);
    let remark = "curl without -f accepts any HTTP status, but this check accepts only 2xx and \
                  3xx";
    let found =
        if fails { TranslatedCheck::of(kind) } else { TranslatedCheck::remarked(kind, remark) };
    Some(TranslatedCheck { timeout, ..found })
}

fn wget(arguments: &[&str]) -> Option<TranslatedCheck> {
    let (mut url, mut timeout) = (None, None);
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match *word {
            "-q" | "--quiet" | "--spider" | "-nv" | "-qO-" => {}
            "-T" => timeout = seconds(words.next()?),
            "-O" | "-t" | "-qO" => drop(words.next()?),
            flag if flag.starts_with("--tries=") => {}
            flag if flag.starts_with("--timeout=") => timeout = seconds(flag.split_once('=')?.1),
            flag if flag.starts_with('-') => return None,
            other => {
                if url.replace(other).is_some() {
                    return None;
                }
            }
        }
    }
    Some(TranslatedCheck { timeout, ..TranslatedCheck::of(CheckKind::Http(http(url?)?)) })
}

/// A URL that vipward can ask.
fn http(text: &str) -> Option<String> {
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let rest = url.strip_prefix("http://")?;
    let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let (name_of, port) =
        host.split_once(':').map_or((host, None), |(name, port)| (name, Some(port)));
    let is_host = !name_of.is_empty()
        && name_of.chars().all(name)
        && port.is_none_or(|it| it.parse::<u16>().is_ok_and(|it| it != 0));
    let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || "/?&=.-_~%+,;:@".contains(c));
    (is_host && is_path).then_some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(line: &str) -> CheckKind {
        found(&ScriptCommand { line: line.to_owned(), words: split(line).unwrap() }, false).kind
    }

    #[test]
    fn idioms_become_checks_of_their_own() {
        let process = |name: &str| CheckKind::Process(name.to_owned());
        assert_eq!(kind("/usr/bin/killall -0 nginx"), process("nginx"));
        assert_eq!(kind("pidof haproxy"), process("haproxy"));
        assert_eq!(kind("sh -c 'pgrep -x haproxy'"), process("haproxy"));
        assert_eq!(
            kind("systemctl is-active --quiet haproxy"),
            CheckKind::Unit("haproxy.service".into())
        );
        assert_eq!(kind("nc -zw1 127.0.0.1 80"), CheckKind::Tcp("127.0.0.1:80".parse().unwrap()));
        assert_eq!(
            kind("bash -c '</dev/tcp/127.0.0.1/80'"),
            CheckKind::Tcp("127.0.0.1:80".parse().unwrap())
        );
        assert_eq!(
            kind("netstat -ntl | grep :6443"),
            CheckKind::Tcp("127.0.0.1:6443".parse().unwrap())
        );
        assert_eq!(
            kind("curl -sf -m 1 http://127.0.0.1:80/x"),
            CheckKind::Http("http://127.0.0.1:80/x".into())
        );
        assert_eq!(
            kind("curl -fsSo /dev/null localhost"),
            CheckKind::Http("http://localhost".into())
        );
    }

    #[test]
    fn what_is_not_the_same_stays_a_command() {
        for line in [
            "killall nginx",
            "killall -0 a b",
            "pgrep -f nginx",
            "curl -k https://127.0.0.1/",
            "nc 127.0.0.1 80",
            "curl -H Host:x http://127.0.0.1/",
            "/etc/keepalived/check.sh",
            "systemctl is-active a b",
        ] {
            assert_eq!(kind(line), CheckKind::Command(split(line).unwrap()), "{line}");
        }
        let shell =
            |line: &str| CheckKind::Command(vec!["/bin/sh".into(), "-c".into(), line.into()]);
        assert_eq!(kind("pidof a || pidof b"), shell("pidof a || pidof b"));
        assert_eq!(kind("ss -ltn | grep -v :80"), shell("ss -ltn | grep -v :80"));
    }
}
