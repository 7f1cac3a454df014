//! Estimates whether a server of nginx passes a request for `/` to a backend. Conditions are not evaluated.

/// What the directives of one `server` block have shown so far.
#[derive(Default)]
pub(super) struct RootRoute {
    /// The arguments of the latest `location` directly in the server.
    location: Vec<String>,
    /// Whether the server, or its location for `/`, has an unconditional `return`.
    returns: bool,
    passes: bool,
    /// Whether `try_files` or `index` leads to a named location or a script.
    falls_back: bool,
    /// Whether a named location, or one with a regular expression, has a backend.
    fallback_passes: bool,
}

impl RootRoute {
    pub(super) fn enter_location(&mut self, arguments: &[String]) {
        self.location = arguments.to_vec();
    }

    /// Reads a directive. `blocks` are the names of the blocks that enclose it.
    pub(super) fn directive(&mut self, blocks: &[String], name: &str, arguments: &[String]) {
        let applies_to_root = match blocks {
            [_, server] if server == "server" => true,
            [_, _, block] if block == "location" => {
                self.location.last().is_some_and(|it| it == "/" || it == "^/")
            }
            _ => false,
        };

        if name.ends_with("_pass") {
            self.passes |= applies_to_root;
            self.fallback_passes |=
                self.location.first().is_some_and(|it| it.starts_with(['@', '~']));
        } else if applies_to_root {
            let names_handler =
                arguments.iter().any(|it| it.starts_with('@') || it.contains(".php"));
            self.falls_back |= ["try_files", "index"].contains(&name) && names_handler;
            self.returns |= name == "return";
        }
    }

    pub(super) fn forwards(&self) -> bool {
        !self.returns && (self.passes || self.falls_back && self.fallback_passes)
    }
}
