//! Estimates how a server of nginx handles a request for a path. Conditions and rewrites are not evaluated.

use std::collections::BTreeMap;
use std::sync::Arc;

use regex::RegexBuilder;

use super::upstreams::pool_name;

/// The modules that have both a `_pass` and a `_cache` directive.
const CACHING_MODULES: [&str; 4] = ["proxy", "fastcgi", "uwsgi", "scgi"];

/// What answers a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Route {
    /// The load balancer itself, with a file or a fixed response.
    Local,
    /// The load balancer itself, with a redirect.
    Redirect,
    /// A backend.
    Backend,
    /// The load balancer's cache, or a backend if the cache lacks the page.
    Cached,
    /// A gRPC server. It may reset any other request, which nginx counts as a failure of that server.
    Grpc,
    /// A backend that receives the `Upgrade` header. A WebSocket server may reset other requests, like a gRPC server.
    Upgrade,
}

impl Route {
    /// Whether an ordinary request is known not to take a healthy server out of service.
    #[must_use]
    pub fn tolerates_get(self) -> bool {
        !matches!(self, Self::Grpc | Self::Upgrade)
    }
}

/// The locations of one server. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Routes {
    /// The server's own block, followed by its locations in the order of the configuration.
    blocks: Arc<Vec<Block>>,
    /// The directives of the `http` block, which may also follow the server.
    pub(super) inherited: Arc<Block>,
}

/// The directives that are directly in one block.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Block {
    /// The index of the enclosing block, if this is a location.
    parent: Option<usize>,
    /// A location's modifier, such as `=`.
    modifier: String,
    pattern: String,
    /// The effect of a `return` directive.
    returns: Option<Route>,
    /// Whether the request headers that the block sets include `Upgrade`; `None` if it inherits them.
    passes_upgrade: Option<bool>,
    /// The module that passes requests to a backend.
    module: Option<String>,
    /// The name of that backend's pool.
    pool: Option<String>,
    /// The named location or the script to which `try_files` or `index` leads.
    fallback: Option<String>,
    /// For each module, whether its cache is enabled.
    caches: BTreeMap<String, bool>,
    /// Whether the cache is bypassed unconditionally.
    bypasses_cache: Option<bool>,
}

/// Collects the routes of the current `server` block.
pub(super) struct RouteReader {
    blocks: Vec<Block>,
    current: usize,
}

impl Default for RouteReader {
    fn default() -> Self {
        Self { blocks: vec![Block::default()], current: 0 }
    }
}

impl RouteReader {
    pub(super) fn enter_location(&mut self, arguments: &[String]) {
        // The space after a modifier is optional.
        let text = arguments.concat();
        let modified = ["=", "^~", "~*", "~"]
            .into_iter()
            .find_map(|modifier| Some((modifier, text.strip_prefix(modifier)?)));
        let (modifier, pattern) = modified.unwrap_or(("", &text));

        let parent = Some(std::mem::replace(&mut self.current, self.blocks.len()));
        self.blocks.push(Block {
            parent,
            modifier: modifier.into(),
            pattern: pattern.into(),
            ..Block::default()
        });
    }

    pub(super) fn leave_location(&mut self) {
        self.current = self.blocks.get(self.current).and_then(|block| block.parent).unwrap_or(0);
    }

    pub(super) fn directive(&mut self, name: &str, arguments: &[String]) {
        if let Some(block) = self.blocks.get_mut(self.current) {
            block.directive(name, arguments);
        }
    }

    pub(super) fn finish(self) -> Routes {
        Routes { blocks: Arc::new(self.blocks), inherited: Arc::default() }
    }
}

impl Block {
    pub(super) fn directive(&mut self, name: &str, arguments: &[String]) {
        match name.split_once('_').unwrap_or((name, "")) {
            ("return", "") => {
                let is_redirect =
                    arguments.first().is_some_and(|first| first.starts_with(['3', 'h', '$']));
                self.returns = Some(if is_redirect { Route::Redirect } else { Route::Local });
            }
            ("proxy", "set_header") => {
                *self.passes_upgrade.get_or_insert(false) |=
                    arguments.first().is_some_and(|header| header.eq_ignore_ascii_case("upgrade"));
            }
            ("try", "files") | ("index", "") => {
                let handler =
                    arguments.iter().find(|word| word.starts_with('@') || word.contains(".php"));
                self.fallback = handler.cloned().or(self.fallback.take());
            }
            (module, "pass") => {
                self.module = Some(module.to_owned());
                self.pool = arguments.first().and_then(|target| pool_name(name, target));
            }
            (module, "cache") if CACHING_MODULES.contains(&module) => {
                self.caches.insert(module.to_owned(), arguments != ["off"]);
            }
            (_, "cache_bypass" | "no_cache") => {
                let is_true =
                    |word: &String| !word.contains('$') && !["", "0"].contains(&word.as_str());
                *self.bypasses_cache.get_or_insert(false) |= arguments.iter().any(is_true);
            }
            _ => {}
        }
    }

    fn matches_expression(&self, path: &str) -> bool {
        self.modifier.starts_with('~')
            && RegexBuilder::new(&self.pattern)
                .case_insensitive(self.modifier == "~*")
                .build()
                .is_ok_and(|expression| expression.is_match(path))
    }
}

impl Routes {
    /// The route of a request for `path`, which may have a query.
    #[must_use]
    pub fn of(&self, path: &str) -> Route {
        let mut blocks = self.handling_blocks(path);

        // The server's own `return` applies before a location is chosen.
        if let Some(route) =
            blocks.last().into_iter().chain(blocks.first()).find_map(|block| block.returns)
        {
            return route;
        }
        let module = blocks.first().and_then(|location| location.module.as_ref());
        let Some(module) = module else { return Route::Local };
        if module == "grpc" {
            return Route::Grpc;
        }

        blocks.push(&self.inherited);
        let has_cache = blocks.iter().find_map(|block| block.caches.get(module)) == Some(&true);
        let is_bypassed = blocks.iter().find_map(|block| block.bypasses_cache) == Some(true);
        let passes_upgrade = blocks.iter().find_map(|block| block.passes_upgrade) == Some(true);

        if has_cache && !is_bypassed {
            Route::Cached
        } else if passes_upgrade && module == "proxy" {
            Route::Upgrade
        } else {
            Route::Backend
        }
    }

    /// The pool of the location that handles `path`.
    pub(crate) fn pool(&self, path: &str) -> Option<&str> {
        self.handling_blocks(path).first()?.pool.as_deref()
    }

    /// Like [`Self::enclosing_blocks`], after an internal redirect by `try_files` or `index`.
    fn handling_blocks(&self, path: &str) -> Vec<&Block> {
        let mut blocks = self.enclosing_blocks(path.split('?').next().unwrap_or(path));
        if blocks
            .first()
            .is_some_and(|location| location.module.is_none() && location.returns.is_none())
            && let Some(fallback) = blocks.iter().find_map(|block| block.fallback.as_deref())
        {
            let handler = fallback.split_inclusive(".php").next().unwrap_or(fallback);
            let separator = if handler.starts_with(['/', '@']) { "" } else { "/" };
            blocks = self.enclosing_blocks(&format!("{separator}{handler}"));
        }
        blocks
    }

    pub(crate) fn has_backend(&self) -> bool {
        self.blocks.iter().any(|block| block.module.is_some())
    }

    /// The location for `path`, followed by the blocks around it. The last one is the server.
    fn enclosing_blocks(&self, path: &str) -> Vec<&Block> {
        let indexes = std::iter::successors(Some(0), |parent| self.select(*parent, path));
        let mut blocks: Vec<_> = indexes.filter_map(|index| self.blocks.get(index)).collect();
        blocks.reverse();
        blocks
    }

    /// The index of the location that nginx chooses among those directly in the block `parent`.
    fn select(&self, parent: usize, path: &str) -> Option<usize> {
        let locations =
            || self.blocks.iter().enumerate().filter(|(_, block)| block.parent == Some(parent));
        let is_named = path.starts_with('@');

        let exact = locations()
            .find(|(_, block)| (is_named || block.modifier == "=") && block.pattern == path);
        let prefix = locations()
            .filter(|(_, block)| {
                ["", "^~"].contains(&block.modifier.as_str()) && path.starts_with(&block.pattern)
            })
            .max_by_key(|(_, block)| block.pattern.len());

        exact
            .or(prefix.filter(|(_, block)| block.modifier == "^~"))
            .or_else(|| locations().find(|(_, block)| block.matches_expression(path)))
            .or(prefix)
            .map(|(index, _)| index)
    }
}
