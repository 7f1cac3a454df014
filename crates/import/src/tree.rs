//! Builds the tree of keywords and blocks from the lexer's tokens. Unknown keywords and blocks produce notes.

use std::vec::IntoIter;

use crate::lex::{Line, Token};
use crate::lvs::VIRTUAL_SERVER;
use crate::note::{ConfLocation, ImportError, Note, shown};
use crate::secrets::SECRET_BLOCKS;

/// The newest release of keepalived whose keywords the tables contain.
const KNOWN_VERSION: &str = "2.4";

/// The syntax that follows a keyword.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Syntax {
    /// Values on the same line.
    Values,
    /// A block of lines that are not keywords.
    List,
    /// A block of these keywords.
    Block(&'static [Keyword]),
    /// A block of any keywords, each with values or a list.
    Any,
    /// A block that keepalived's VRRP parser skips.
    Other,
}

pub(crate) type Keyword = (&'static [&'static str], Syntax);

/// A keyword with its values, or a line of a list.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) at: ConfLocation,
    /// The last line of its block.
    pub(crate) end: usize,
    pub(crate) words: Vec<String>,
    /// The line that the words are from.
    pub(crate) text: String,
    pub(crate) body: Vec<Entry>,
    /// Whether an unknown block, at any depth, is missing from `body`.
    pub(crate) has_unknown_block: bool,
}

impl Entry {
    fn new(at: ConfLocation, words: Vec<String>, text: String) -> Self {
        Self { end: at.line, at, words, text, body: Vec::new(), has_unknown_block: false }
    }

    pub(crate) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// The word after the keyword; keepalived does not start where there is none.
    pub(crate) fn value(&self) -> Result<&str, ImportError> {
        self.words.get(1).map(String::as_str).ok_or_else(|| {
            let why = format!(
                "{} has no value, which prevents keepalived from starting; add a value",
                self.keyword()
            );
            ImportError::at(&self.at, why)
        })
    }

    pub(crate) fn is(&self, keyword: &str) -> bool {
        self.keyword() == keyword
    }
}

const LISTS: &[&str] =
    &["track_interface", "track_script", "track_file", "track_process", "track_bfd"];

const NOTIFY: &[&str] = &[
    "notify",
    "notify_master",
    "notify_backup",
    "notify_fault",
    "notify_stop",
    "notify_deleted",
    "notify_master_rx_lower_pri",
    "notify_priority_changes",
    "smtp_alert",
];

const AUTH_HMAC: &[Keyword] =
    &[(&["active_key", "anti_replay", "key", "mode", "time_window"], Syntax::Values)];

const INSTANCE: &[Keyword] = &[
    (
        &[
            "accept",
            "advert_int",
            "check_unicast_src",
            "debug",
            "dont_track_primary",
            "down_timer_adverts",
            "garp_extra_if",
            "garp_extra_if_vmac",
            "garp_lower_prio_delay",
            "garp_lower_prio_repeat",
            "garp_master_delay",
            "garp_master_refresh",
            "garp_master_refresh_repeat",
            "garp_master_repeat",
            "higher_prio_send_advert",
            "interface",
            "kernel_rx_buf_size",
            "linkbeat_use_polling",
            "lower_prio_no_advert",
            "lvs_sync_daemon_interface",
            "mcast_dst_ip",
            "mcast_src_ip",
            "native_ipv6",
            "no_accept",
            "no_virtual_ipaddress",
            "nopreempt",
            "old_unicast_checksum",
            "owner_ignore_adverts",
            "preempt",
            "preempt_delay",
            "priority",
            "promote_secondaries",
            "skip_check_adv_addr",
            "state",
            "strict_mode",
            "thread_timer_expired",
            "timer_expired_backup",
            "track_src_ip",
            "unicast_fault_no_peer",
            "unicast_src_ip",
            "unicast_ttl",
            "use_ipvlan",
            "use_vmac",
            "use_vmac_addr",
            "v3_checksum_as_v2",
            "version",
            "virtual_router_id",
            "vmac_garp_intvl",
            "vmac_xmit_base",
            "vrf",
        ],
        Syntax::Values,
    ),
    (NOTIFY, Syntax::Values),
    (&["auth_hmac"], Syntax::Block(AUTH_HMAC)),
    (&["authentication"], Syntax::Block(&[(&["auth_type", "auth_pass"], Syntax::Values)])),
    (
        &[
            "unicast_peer",
            "virtual_ipaddress",
            "virtual_ipaddress_excluded",
            "virtual_routes",
            "virtual_rules",
        ],
        Syntax::List,
    ),
    (LISTS, Syntax::List),
];

const SYNC_GROUP: &[Keyword] = &[
    (&["group"], Syntax::List),
    (LISTS, Syntax::List),
    (NOTIFY, Syntax::Values),
    (&["global_tracking", "sync_group_tracking_weight"], Syntax::Values),
];

const SCRIPT: &[Keyword] = &[(
    &["script", "interval", "timeout", "weight", "rise", "fall", "user", "init_fail"],
    Syntax::Values,
)];

const PROCESS: &[Keyword] = &[(
    &[
        "process",
        "param_match",
        "weight",
        "quorum",
        "quorum_max",
        "delay",
        "terminate_delay",
        "fork_delay",
        "full_command",
    ],
    Syntax::Values,
)];

const TOP: &[Keyword] = &[
    (&["global_defs"], Syntax::Any),
    (&["vrrp_instance"], Syntax::Block(INSTANCE)),
    (&["vrrp_sync_group"], Syntax::Block(SYNC_GROUP)),
    (&["vrrp_script"], Syntax::Block(SCRIPT)),
    (&["vrrp_track_process", "track_process"], Syntax::Block(PROCESS)),
    (&["virtual_server"], Syntax::Block(VIRTUAL_SERVER)),
    (&["virtual_server_group"], Syntax::List),
    (
        &[
            "static_ipaddress",
            "static_routes",
            "static_rules",
            "track_group",
            "linkbeat_interfaces",
            "interface_up_down_delays",
            "vrrp_track_file",
            "track_file",
            "bfd_instance",
            "garp_group",
            "SSL",
        ],
        Syntax::Other,
    ),
    (
        &[
            "net_namespace",
            "net_namespace_ipvs",
            "namespace_with_ipsets",
            "instance",
            "use_pid_dir",
            "linkbeat_use_polling",
            "child_wait_time",
            "include_check",
            "random_seed",
        ],
        Syntax::Values,
    ),
];

/// Returns the entries of a file, and notes about the lines that are left out.
pub(crate) fn tree(lines: Vec<Line>) -> Result<(Vec<Entry>, Vec<Note>), ImportError> {
    let mut tree = Tree {
        lines: lines.into_iter(),
        notes: Vec::new(),
        last: None,
        enclosing: Vec::new(),
        unknown_blocks: 0,
    };
    let mut entries = Vec::new();
    while tree.block(TOP, None, &mut entries)? {}
    Ok((entries, tree.notes))
}

struct Tree {
    lines: IntoIter<Line>,
    notes: Vec<Note>,
    last: Option<ConfLocation>,
    /// The keywords of the levels outside the block that is being read.
    enclosing: Vec<&'static [Keyword]>,
    /// The number of unknown blocks so far.
    unknown_blocks: usize,
}

impl Tree {
    fn next(&mut self) -> Option<Line> {
        let line = self.lines.next()?;
        self.last = Some(line.at.clone());
        Some(line)
    }

    fn opens(&self) -> bool {
        self.lines.as_slice().first().is_some_and(|line| line.token == Token::Open)
    }

    /// Consumes the brace that opens a block. If it is missing, continues as keepalived does.
    fn open(&mut self, around: &Entry) {
        if self.opens() {
            self.next();
        } else {
            self.notes.push(Note::warning(
                &around.at,
                format!(
                    "missing {{ after {}; the import assumes one, so check the result",
                    shown(&around.text)
                ),
            ));
        }
    }

    /// Reads entries up to the block's closing brace, and returns whether there was one. At the top level, a closing
    /// brace is ignored.
    fn block(
        &mut self,
        known: &'static [Keyword],
        around: Option<&Entry>,
        entries: &mut Vec<Entry>,
    ) -> Result<bool, ImportError> {
        while let Some(line) = self.next() {
            let (words, text) = match line.token {
                Token::Words(words, text) => (words, text),
                Token::Close if around.is_some() => return Ok(true),
                Token::Close => {
                    self.notes.push(Note::info(&line.at, "unmatched }; keepalived ignores it"));
                    continue;
                }
                Token::Open => {
                    self.notes.push(Note::info(&line.at, "unexpected {; keepalived ignores it"));
                    continue;
                }
            };

            let mut entry = Entry::new(line.at, words, text);
            let takes = known
                .iter()
                .find(|(names, _)| names.contains(&entry.keyword()))
                .map(|(_, takes)| *takes);

            match takes {
                Some(Syntax::Values) if !self.opens() => self.second(&entry, known),
                Some(Syntax::List) => {
                    self.open(&entry);
                    self.list(&mut entry.body);
                }
                Some(Syntax::Block(inner)) => {
                    self.open(&entry);
                    let mut body = Vec::new();
                    let unknown_before = self.unknown_blocks;

                    self.enclosing.push(known);
                    let is_closed = self.block(inner, Some(&entry), &mut body)?;
                    self.enclosing.pop();

                    if !is_closed {
                        let why = format!(
                            "missing }} for {}; the import closes the block at the end of the \
                             file",
                            shown(&entry.text)
                        );
                        self.notes.push(Note::warning(&entry.at, why));
                    }
                    entry.body = body;
                    entry.has_unknown_block = self.unknown_blocks > unknown_before;
                }
                Some(Syntax::Any) => {
                    self.open(&entry);
                    self.any(&mut entry.body);
                }
                Some(Syntax::Other) => {
                    if self.opens() {
                        self.next();
                        self.nested(&mut entry.body);
                    }
                }
                Some(Syntax::Values) | None if self.opens() => {
                    self.unknown_block(&entry, around)?;
                    continue;
                }
                Some(Syntax::Values) | None => {
                    self.unknown_keyword(&entry, around);
                    continue;
                }
            }

            entry.end = self.end_of(&entry);
            entries.push(entry);
        }

        Ok(false)
    }

    /// Warns about a second keyword on a line, which keepalived ignores.
    fn second(&mut self, entry: &Entry, known: &[Keyword]) {
        let is_keyword =
            |word: &&String| known.iter().any(|(names, _)| names.contains(&word.as_str()));
        if let Some(second) = entry.words.iter().skip(1).find(is_keyword) {
            let why = format!(
                "{}: keepalived reads one keyword per line, so \"{second}\" and the rest of the \
                 line are ignored. To apply it, move it to its own line and import again",
                shown(&entry.text)
            );
            self.notes.push(Note::warning(&entry.at, why));
        }
    }

    /// Reports a keyword that is misspelt, misplaced, or from a later keepalived.
    fn unknown_keyword(&mut self, entry: &Entry, around: Option<&Entry>) {
        let name = match around.map(Entry::keyword) {
            Some(block) if SECRET_BLOCKS.contains(&block) => format!("in {block}"),
            Some(_) | None => shown(entry.keyword()),
        };
        let why = format!(
            "unknown keyword {name} is not converted; keepalived {KNOWN_VERSION} also ignores it, \
             but a newer release may not"
        );

        // A line outside the blocks affects no instance and no virtual server.
        let note = if around.is_some() { Note::warning } else { Note::info };
        self.notes.push(note(&entry.at, why));
    }

    /// Skips a block that is misspelt, misplaced, or from a later keepalived. Its lines are discarded, because they
    /// may be secret.
    ///
    /// A keepalived that does not know the block reads its lines as part of the enclosing block, and its closing brace
    /// as the end of that block. The file does not show which keepalived reads it, so the operator must decide.
    fn unknown_block(&mut self, entry: &Entry, around: Option<&Entry>) -> Result<(), ImportError> {
        let is_outer_block = |(names, syntax): &Keyword| {
            names.contains(&entry.keyword()) && !matches!(syntax, Syntax::Values)
        };
        if let Some(around) = around
            && self.enclosing.iter().copied().flatten().any(is_outer_block)
        {
            let why = format!(
                "{} is inside {} (line {}); add the missing }} before it",
                shown(&entry.text),
                shown(&around.text),
                around.at.line
            );
            return Err(ImportError::at(&entry.at, why));
        }

        self.next();
        self.nested(&mut Vec::new());
        self.unknown_blocks += 1;

        let name = shown(entry.keyword());
        self.notes.push(match around {
            Some(around) => Note::gap(
                &entry.at,
                format!(
                    "unknown block {name} in {} is not converted. If your keepalived is newer than \
                     {KNOWN_VERSION} and supports the block, convert it manually. If it is \
                     misspelt or misplaced, keepalived also ignores the settings after it, which \
                     the import includes; check them",
                    shown(&around.text)
                ),
            ),
            None => Note::warning(
                &entry.at,
                format!(
                    "unknown block {name} is not converted; keepalived {KNOWN_VERSION} also ignores \
                     it, but a newer release may not"
                ),
            ),
        });
        Ok(())
    }

    fn list(&mut self, entries: &mut Vec<Entry>) {
        while let Some(line) = self.next() {
            match line.token {
                Token::Words(words, text) => entries.push(Entry::new(line.at, words, text)),
                Token::Close => return,
                Token::Open => {}
            }
        }
    }

    fn any(&mut self, entries: &mut Vec<Entry>) {
        while let Some(line) = self.next() {
            match line.token {
                Token::Words(words, text) => {
                    let mut entry = Entry::new(line.at, words, text);
                    if self.opens() {
                        self.next();
                        self.nested(&mut entry.body);
                        entry.end = self.end_of(&entry);
                    }
                    entries.push(entry);
                }
                Token::Close => return,
                Token::Open => {}
            }
        }
    }

    /// The line that was read last, if it is in the entry's file.
    fn end_of(&self, entry: &Entry) -> usize {
        self.last
            .as_ref()
            .filter(|last| last.file == entry.at.file)
            .map_or(entry.end, |last| last.line)
    }

    /// Reads a block and its nested blocks without checking their keywords.
    fn nested(&mut self, entries: &mut Vec<Entry>) {
        let mut depth = 1_usize;
        while let Some(line) = self.next() {
            match line.token {
                Token::Words(words, text) => entries.push(Entry::new(line.at, words, text)),
                Token::Open => depth += 1,
                Token::Close => depth -= 1,
            }
            if depth == 0 {
                return;
            }
        }
    }
}
