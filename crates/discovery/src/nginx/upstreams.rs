//! Collects nginx's pools: its `upstream` blocks, and the addresses that a `_pass` directive names directly.

use crate::{Pool, Pools};

/// The modules whose `_pass` directive names a backend.
const MODULES: [&str; 6] = ["proxy", "fastcgi", "uwsgi", "scgi", "grpc", "memcached"];
/// The name of all destinations that are chosen for each request. Their text may contain anything.
const VARIABLE: &str = "$variable";
const HTTP_PORT: u16 = 80;

#[derive(Default)]
pub(super) struct Upstreams {
    declared: Pools,
    /// The destinations of `_pass` directives. A declaration of the same name may also follow them.
    direct: Pools,
    /// The name of the `upstream` block that was opened last.
    current: String,
    /// Whether any connection to a backend has a special source address.
    binds: bool,
}

impl Upstreams {
    pub(super) fn enter(&mut self, name: Option<&String>) {
        self.current = name.cloned().unwrap_or_default();
        self.declared.entry(self.current.clone()).or_default();
    }

    /// Adds a `server` directive of the current block.
    pub(super) fn add_server(&mut self, arguments: &[String]) {
        if let [address, options @ ..] = arguments
            && !options.iter().any(|option| option == "down")
        {
            // With `service`, the port comes from DNS too.
            let has_service = options.iter().any(|option| option.starts_with("service="));
            let default_port = (!has_service).then_some(HTTP_PORT);
            self.declared.entry(self.current.clone()).or_default().add(address, default_port);
        }
    }

    /// Returns the name of the pool, if the directive passes clients to one.
    pub(super) fn directive(&mut self, name: &str, argument: &str) -> Option<String> {
        let (module, action) = name.split_once('_')?;
        self.binds |= MODULES.contains(&module) && action == "bind" && argument != "off";

        let pool = pool_name(name, argument)?;
        let default_port =
            if argument.starts_with("https:") { crate::HTTPS_PORT } else { HTTP_PORT };
        self.direct.entry(pool.clone()).or_insert_with(|| {
            let mut direct = Pool::default();
            direct.add(&pool, Some(default_port));
            direct
        });
        Some(pool)
    }

    pub(super) fn finish(mut self) -> Pools {
        self.direct.append(&mut self.declared);
        if self.binds {
            self.direct.values_mut().for_each(|pool| *pool = Pool::untestable());
        }
        self.direct
    }
}

/// The pool that a `_pass` directive names.
pub(super) fn pool_name(directive: &str, argument: &str) -> Option<String> {
    directive.strip_suffix("_pass").filter(|module| MODULES.contains(module))?;

    let target = argument.split_once("://").map_or(argument, |(_, target)| target);
    let authority = if target.starts_with("unix:") { target } else { target.split('/').next()? };
    // The address may be followed by a variable for the path, as in `app$request_uri`.
    let host = authority.strip_suffix("$request_uri").unwrap_or(authority);
    Some(if host.contains('$') { VARIABLE } else { host }.to_owned())
}
