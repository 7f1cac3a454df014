//! Interprets the directives of nginx that name a listener or a file, and ignores all others.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::certificates::Certificates;
use super::cookies::Cookies;
use super::routes::{Block, RouteReader, Routes};
use super::syntax::{Statement, Statements};
use super::upstreams::Upstreams;
use crate::files::resolve;
use crate::listener::Declared;
use crate::reader::Reader;
use crate::view::View;
use crate::{Frontend, HEALTH_LISTENER, Protocol, Purpose, Site, TlsServer};

const MAX_INCLUDE_DEPTH: usize = 16;
/// Where the main file of the usual images includes the sites.
const IMAGE_SITES: &str = "/etc/nginx/conf.d";
/// The templates that the official image renders when a container starts.
const IMAGE_TEMPLATES: &str = "/etc/nginx/templates";
const MAX_NAMES_PER_SERVER: usize = 2;
/// The blocks whose lines are data, and may look like any directive.
const TABLES: [&str; 5] = ["map", "geo", "types", "split_clients", "charset_map"];
/// The endings of the directives that load keys and certificates, for clients or for backends.
const CERTIFICATE_ENDINGS: [&str; 11] = [
    "_certificate",
    "_certificate_key",
    "account_key",
    "auth_jwt_key_file",
    "quic_host_key",
    "ssl_ech_file",
    "ssl_crl",
    "ssl_dhparam",
    "ssl_password_file",
    "ssl_session_ticket_key",
    "ssl_stapling_file",
];

/// Reads the directives of the command line, and then the file `main`.
pub(crate) fn read(prefix: &Path, main: &Path, command_line: &str, reader: &mut Reader) {
    read_templates(prefix, main, reader);

    let mut parser = Parser::new(prefix, main, reader);
    parser.text(command_line);
    parser.file(main);

    let view = &parser.reader.view;
    if view.locate(main).is_none() && view.is_dir(IMAGE_SITES.as_ref()) {
        parser.text(&format!("http {{ include {IMAGE_SITES}/*.conf; }}"));
    }

    parser.reader.pools = parser.upstreams.finish();
    parser.reader.persistence_cookies = parser.cookies.finish();
    let http = Arc::new(parser.http);
    for Declared { frontend, .. } in &mut parser.reader.declared {
        frontend.counts_requests = parser.limits_requests;
        frontend.may_intercept = parser.may_intercept && frontend.protocol == Protocol::Http;

        let of_sites = frontend.sites.iter_mut().flat_map(|site| &mut site.routes);
        for routes in of_sites.chain(&mut frontend.default_routes) {
            routes.inherited = Arc::clone(&http);
        }
    }
}

/// Records the mounted templates, and their listeners. These are kept apart, because the variables are unknown.
fn read_templates(prefix: &Path, main: &Path, reader: &mut Reader) {
    let Some(mounts) = &reader.view.0 else { return };
    let templates = mounts.shared.iter().filter(|mount| mount.target.starts_with(IMAGE_TEMPLATES));
    reader.files.templates = templates.map(|mount| mount.target.clone()).collect();

    let mut unrendered = Reader::new(View(Some(mounts.clone())));
    let include = format!("http {{ include {IMAGE_TEMPLATES}/*.conf.template; }}");
    Parser::new(prefix, main, &mut unrendered).text(&include);
    reader.declared_in_templates = unrendered.declared;
}

/// The path of a log, unless its destination is not a file.
pub(super) fn log_file(prefix: &Path, destination: &str) -> Option<PathBuf> {
    let is_special = ["", "off", "stderr"].contains(&destination)
        || ["syslog:", "memory:", "pipe:", "/dev/"].iter().any(|it| destination.starts_with(it));
    (!is_special).then(|| resolve(prefix, destination))
}

/// The port of an upstream `server`, if its connections are limited.
fn limited_port(arguments: &[String]) -> Option<u16> {
    let (address, options) = arguments.split_first()?;
    options.iter().find(|option| option.starts_with("max_conns=") && *option != "max_conns=0")?;

    match address.rsplit_once(':') {
        Some((_, port)) if !address.ends_with(']') => port.parse().ok(),
        _ => Some(80),
    }
}

/// Whether the directive can make nginx answer a request for a backend with a client error.
fn may_intercept(name: &str, argument: &str) -> bool {
    const PREFIXES: [&str; 6] =
        ["access_by_", "auth_", "js_", "modsecurity", "rewrite", "secure_link"];
    const NAMES: [&str; 6] = [
        "deny",
        "internal",
        "limit_conn_status",
        "limit_req_status",
        "ssl_verify_client",
        "try_files",
    ];

    NAMES.contains(&name)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name == "return" && argument.starts_with('4')
}

struct Parser<'a> {
    /// The base of relative output paths.
    prefix: &'a Path,
    /// The base of relative configuration paths.
    directory: &'a Path,
    reader: &'a mut Reader,
    open_files: Vec<PathBuf>,
    blocks: Vec<String>,
    server: Server,
    /// The settings outside the `server` blocks.
    certificates: Certificates,
    limits_requests: bool,
    may_intercept: bool,
    http: Block,
    upstreams: Upstreams,
    cookies: Cookies,
}

/// The current `server` block.
#[derive(Default)]
struct Server {
    /// The arguments of each `listen` directive.
    listens: Vec<Vec<String>>,
    names: Vec<String>,
    certificate: Option<String>,
    certificates: Certificates,
    /// The obsolete directive `ssl on`.
    tls: bool,
    has_status_page: bool,
    has_content: bool,
    routes: RouteReader,
    pools: BTreeSet<String>,
}

impl<'a> Parser<'a> {
    fn new(prefix: &'a Path, main: &'a Path, reader: &'a mut Reader) -> Self {
        Self {
            prefix,
            directory: main.parent().unwrap_or(prefix),
            reader,
            open_files: Vec::new(),
            blocks: Vec::new(),
            server: Server::default(),
            certificates: Certificates::default(),
            limits_requests: false,
            may_intercept: false,
            http: Block::default(),
            upstreams: Upstreams::default(),
            cookies: Cookies::default(),
        }
    }

    fn file(&mut self, path: &Path) {
        if self.open_files.len() > MAX_INCLUDE_DEPTH || self.open_files.iter().any(|it| it == path)
        {
            let path = path.display();
            return self.reader.report(format!(
                "{path} is included in a loop, or more than {MAX_INCLUDE_DEPTH} levels deep"
            ));
        }
        let Some(text) = self.reader.read(path) else { return };

        let depth = self.blocks.len();
        self.open_files.push(path.to_owned());
        self.text(&text);
        self.open_files.pop();

        if self.blocks.len() != depth {
            self.reader.report(format!("{} has unbalanced braces", path.display()));
            self.blocks.truncate(depth);
        }
    }

    fn text(&mut self, text: &str) {
        for statement in Statements(text) {
            if let Statement::Open(words) | Statement::Directive(words) = &statement {
                self.cookies.statement(words);
            }

            match statement {
                Statement::Open(words) => {
                    let name = words.first().cloned().unwrap_or_default();
                    if name == "server" {
                        self.server = Server::default();
                    } else if name == "upstream" {
                        self.upstreams.enter(words.get(1));
                    } else if name == "location" {
                        self.server.routes.enter_location(words.get(1..).unwrap_or_default());
                    }
                    self.blocks.push(name);
                }
                Statement::Close => match self.blocks.pop().as_deref() {
                    Some("server") => self.finish_server(),
                    Some("location") => self.server.routes.leave_location(),
                    _ => {}
                },
                Statement::Directive(words) => self.directive(&words),
            }
        }
    }

    fn directive(&mut self, words: &[String]) {
        let [name, arguments @ ..] = words else { return };
        let first = arguments.first().map_or("", String::as_str);

        match name.as_str() {
            "include" => self.include(first),
            _ if self.blocks.last().is_some_and(|it| TABLES.contains(&it.as_str())) => {}
            "listen" => self.server.listens.push(arguments.to_vec()),
            "server" if self.blocks.last().is_some_and(|block| block == "upstream") => {
                self.upstreams.add_server(arguments);
                if self.blocks == ["http", "upstream"] {
                    self.reader.limited_backend_ports.extend(limited_port(arguments));
                }
            }
            "server_name" => self.server.names.extend_from_slice(arguments),
            "ssl" => self.server.tls = first == "on",
            "limit_req" => self.limits_requests = true,
            "stub_status" | "check_status" | "vhost_traffic_status_display" => {
                self.server.has_status_page = true
            }
            name => {
                self.server.has_content |= name.ends_with("_pass")
                    || name.starts_with("content_by_")
                    || ["root", "alias", "try_files", "pass"].contains(&name);
                match self.blocks.last().map(String::as_str) {
                    Some("http") => self.http.directive(name, arguments),
                    Some("server" | "location") => self.server.routes.directive(name, arguments),
                    _ => {}
                }
                self.may_intercept |= may_intercept(name, first);
                self.server.pools.extend(self.upstreams.directive(name, first));
                self.output(name, first);
                self.input(name, arguments);
            }
        }
    }

    fn include(&mut self, argument: &str) {
        if !argument.contains(['*', '?', '[']) {
            return self.file(&resolve(self.directory, argument));
        }

        for path in self.reader.expand(&resolve(self.directory, argument).to_string_lossy()) {
            self.file(&path);
        }
    }

    /// Records the path if the directive names something that nginx writes.
    fn output(&mut self, name: &str, path: &str) {
        if name == "pid" {
            self.reader.pid_file = Some(resolve(self.prefix, path));
        } else if ["_temp_path", "_cache_path", "state_path"]
            .iter()
            .any(|ending| name.ends_with(ending))
        {
            self.reader.files.written_directories.insert(resolve(self.prefix, path));
        } else if ["access_log", "error_log", "lock_file", "state"].contains(&name)
            || name.ends_with("ssl_key_log")
        {
            let file = log_file(self.prefix, path);
            file.iter().for_each(|it| self.reader.files.add_written(it));
            if name == "error_log" && self.blocks.is_empty() {
                self.reader.error_log = file;
            }
        }
    }

    /// Records the path if the directive names a file that nginx reads.
    fn input(&mut self, name: &str, arguments: &[String]) {
        let Some(path) = arguments.last() else { return };
        if name == "ssl_certificate" {
            self.server.certificate = Some(path.clone());
        }

        let is_in_server = self.blocks.iter().any(|block| block == "server");
        let certificates =
            if is_in_server { &mut self.server.certificates } else { &mut self.certificates };
        certificates.setting(name, path);

        let files = &mut self.reader.files;
        let (set, base) = match name {
            "auth_basic_user_file" => (&mut files.referenced, self.directory),
            "js_import" | "js_include" | "js_preload_object" | "modsecurity_rules_file" => {
                (&mut files.parsed, self.directory)
            }
            _ if name.ends_with("_by_lua_file") => (&mut files.parsed, self.prefix),
            _ if CERTIFICATE_ENDINGS.iter().any(|it| name.ends_with(it)) => {
                (&mut files.certificates, self.directory)
            }
            _ => return,
        };

        // A path with variables is resolved for each request, and a script may be found through a search path.
        let resolved = resolve(base, path);
        if !path.contains('$') && self.reader.view.may_exist(&resolved) {
            set.insert(resolved.clone());
            certificates.file(name, resolved, files);
        }
    }

    fn finish_server(&mut self) {
        let mut server = std::mem::take(&mut self.server);
        self.reader.files.client_trust.extend(server.certificates.client_trust(&self.certificates));

        let is_http = self.blocks.first().is_some_and(|it| it == "http");
        if is_http && server.listens.is_empty() {
            server.listens.push(vec!["80".to_owned()]);
        }

        let routes = is_http.then(|| std::mem::take(&mut server.routes).finish());
        let tls = server.certificates.tls_server(&self.certificates, &server.names);
        for arguments in &server.listens {
            match arguments.first().and_then(|it| it.strip_prefix("unix:")) {
                Some(path) => self.reader.files.add_written(&resolve(self.prefix, path)),
                None => {
                    self.reader.declared.extend(server.listener(arguments, routes.as_ref(), &tls))
                }
            }
        }
    }
}

impl Server {
    /// Only an HTTP server has `routes`.
    fn listener(
        &self,
        arguments: &[String],
        routes: Option<&Routes>,
        tls: &TlsServer,
    ) -> Option<Declared> {
        let (address, flags) = arguments.split_first()?;
        let (host, ports) = match address.rsplit_once(':') {
            Some(parts) if !address.ends_with(']') => parts,
            _ if address.chars().all(|it| it.is_ascii_digit() || it == '-') => {
                ("", address.as_str())
            }
            _ => (address.as_str(), "80"),
        };

        let has = |flag: &str| flags.iter().any(|it| it == flag);
        let protocol = if ["udp", "quic", "xquic", "http3"].into_iter().any(has) {
            Protocol::Udp
        } else if routes.is_some() {
            Protocol::Http
        } else {
            Protocol::Tcp
        };

        let is_default = has("default_server") || has("default");
        let is_status =
            self.has_status_page && !self.has_content && !["80", "443"].contains(&ports);
        let sites =
            self.names.iter().filter_map(|name| Site::new(name, self.certificate.as_deref()));
        let frontend = Frontend {
            protocol,
            purpose: if is_status { Purpose::Status } else { Purpose::Service },
            tls: self.tls || has("ssl"),
            proxy_protocol: has("proxy_protocol"),
            ipv6_only: !has("ipv6only=off"),
            sites: sites
                .take(MAX_NAMES_PER_SERVER)
                .map(|site| Site { routes: routes.cloned(), ..site })
                .collect(),
            tls_servers: vec![TlsServer { is_default, ..tls.clone() }],
            default_routes: routes.cloned(),
            pools: self.pools.clone(),
            has_backend: routes.is_none() && self.has_content,
            is_health_listener: self.names.iter().any(|it| it == HEALTH_LISTENER),
            ..Frontend::default()
        };

        Some(Declared { is_default, ..Declared::new(host, ports, frontend)? })
    }
}
