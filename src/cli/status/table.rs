//! The table of nodes in the summary of `vipward status`.

use std::fmt::{self, Write as _};

use anstyle::Style;
use vipward_admin::api::{GroupDocument, PeerDocument, StatusDocument};
use vipward_core::{CheckState, Level, RoleName, Standing};

use crate::cli::style::{BAD, FAINT, GOOD, STRONG};

/// One node in the table. Each cell has its text and a style that shows good or bad.
struct Row {
    name: String,
    cells: [(String, Style); 7],
}

/// The headers of [`Row::cells`].
const COLUMN_HEADERS: [&str; 7] =
    ["address", "role", "takes over", "checks", "preflight", "config", "links"];
/// The columns that a table may omit to fit, in that order, unless they show a problem.
const OPTIONAL_COLUMNS: [&str; 5] = ["links", "preflight", "config", "checks", "address"];
const MAX_WIDTH: usize = 80;
const GAP: &str = "  ";

struct Column<'a> {
    header: &'a str,
    cells: Vec<&'a (String, Style)>,
}

impl Column<'_> {
    fn width(&self) -> usize {
        self.cells.iter().map(|(text, _)| text.chars().count()).fold(self.header.len(), usize::max)
    }
}

pub(super) fn write(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let groups = &status.groups;
    let mut rows = vec![own_row(status, groups, &status.node)];
    rows.extend(status.peers.iter().map(|peer| peer_row(status, peer, groups)));
    rows.sort_by(|first, second| first.name.cmp(&second.name));

    let name_width = rows.iter().map(|row| row.name.chars().count()).max().unwrap_or_default();
    let columns = fitting_columns(&rows, MAX_WIDTH.saturating_sub(name_width));

    let mut headers = " ".repeat(name_width);
    for column in &columns {
        write!(headers, "{GAP}{:<1$}", column.header, column.width())?;
    }
    writeln!(page, "{FAINT}{}{FAINT:#}", headers.trim_end())?;

    for (index, row) in rows.iter().enumerate() {
        let mut line = format!("{STRONG}{:<name_width$}{STRONG:#}", row.name);
        for column in &columns {
            let Some((text, style)) = column.cells.get(index) else { continue };
            write!(
                line,
                "{GAP}{style}{text}{style:#}{}",
                " ".repeat(column.width() - text.chars().count())
            )?;
        }
        writeln!(page, "{}", line.trim_end())?;
    }
    Ok(())
}

fn fitting_columns(rows: &[Row], room: usize) -> Vec<Column<'_>> {
    let column = |(index, header)| Column {
        header,
        cells: rows.iter().filter_map(|row| row.cells.get(index)).collect(),
    };
    let mut columns: Vec<Column<'_>> = COLUMN_HEADERS.into_iter().enumerate().map(column).collect();

    for header in OPTIONAL_COLUMNS {
        if columns.iter().map(|column| GAP.len() + column.width()).sum::<usize>() > room {
            let shows_problem =
                |column: &Column<'_>| column.cells.iter().any(|(_, style)| *style == BAD);
            columns.retain(|column| column.header != header || shows_problem(column));
        }
    }
    columns
}

/// The host of a node's first link.
fn address(link: Option<&String>) -> (String, Style) {
    let host = link.and_then(|link| link.rsplit_once(':'));
    host.map_or_else(none, |(host, _)| (host.trim_matches(['[', ']']).to_owned(), Style::new()))
}

fn own_row(status: &StatusDocument, groups: &[GroupDocument], me: &str) -> Row {
    let checks = &status.checks;
    let member = groups.iter().any(|group| group.priority.is_some());

    let failing = checks.iter().filter(|check| check.state == CheckState::Failing);
    let failing: Vec<&str> = failing.map(|check| check.name.as_str()).collect();
    let checks = match (failing.as_slice(), status.failing.as_deref()) {
        ([], Some(built_in)) => failing_check(built_in),
        ([], None) if checks.is_empty() => none(),
        ([], None) => good("pass"),
        ([one], _) => bad(&format!("{one} failing")),
        (more, _) => bad(&format!("{} failing", more.len())),
    };

    let calls = preflight(member.then_some(status.preflight.ok));
    let reference = status.reference.as_ref();
    let configuration =
        reference.map_or_else(none, |reference| configuration(reference.consistent));
    let (role, takes_over) = standing(groups, me, member, Some(&status.standing));
    let holding = groups.iter().any(|group| group.role == RoleName::Holding);
    let role = if holding { bad("holding") } else { role };

    let address = address(status.links.first());
    let cells = [address, role, takes_over, checks, calls, configuration, none()];
    Row { name: me.to_owned(), cells }
}

/// The cell for a node's preflight result. It does not name a cause, which may be a denial, a timeout or the arbiter.
fn preflight(passes: Option<bool>) -> (String, Style) {
    match passes {
        None => none(),
        Some(false) => bad("FAILING"),
        Some(true) => good("pass"),
    }
}

/// The cell for a failure of the form `NAME (REASON)`.
fn failing_check(failure: &str) -> (String, Style) {
    bad(&format!("{} failing", failure.split(" (").next().unwrap_or(failure)))
}

fn peer_row(status: &StatusDocument, peer: &PeerDocument, groups: &[GroupDocument]) -> Row {
    let name = peer.name.as_str();
    let member = peer.role != "witness";
    let heard = peer.standing.is_some();
    let is_witness = groups.iter().all(|group| group.priority.is_none());

    let checks = match peer.failing.as_deref() {
        Some(check) => failing_check(check),
        None if !member || !heard => none(),
        None if peer.weakened => bad("not passing"),
        // All load balancers have the same checks, but a witness does not know whether there are any.
        None if is_witness => ("no failure".into(), Style::new()),
        None if status.checks.is_empty() => none(),
        None => good("pass"),
    };
    let calls = preflight(peer.preflight_ok.filter(|_| member));

    let links = &peer.links;
    let up = links.iter().filter(|link| link.up).count();
    let links = match peer.one_way {
        Some(_) => bad("ONE-WAY"),
        // The role already shows that a peer is unreachable.
        None if !heard && up == 0 => none(),
        None => (format!("{up} of {}", links.len()), if up == links.len() { GOOD } else { BAD }),
    };

    let address = address(peer.links.first().map(|link| &link.address));
    let (role, takes_over) = standing(groups, name, member, peer.standing.as_deref());
    let configuration = if heard { configuration(peer.consistent) } else { none() };
    let cells = [address, role, takes_over, checks, calls, configuration, links];
    Row { name: name.to_owned(), cells }
}

fn is_isolated(group: &GroupDocument) -> bool {
    let isolated = [Level::CutOff, Level::Refused].map(Level::as_str);
    group.verdict.as_ref().is_some_and(|verdict| isolated.contains(&verdict.level.as_str()))
}

/// A node's role, and whether it would take over the groups of which it is not master.
fn standing(
    groups: &[GroupDocument],
    name: &str,
    member: bool,
    standing: Option<&str>,
) -> ((String, Style), (String, Style)) {
    let Some(standing) = standing else {
        // Without quorum, this node cannot tell whether the peer is down or has taken over.
        let takes_over = match groups.iter().all(is_isolated) {
            _ if !member => none(),
            true => ("unknown".into(), FAINT),
            false => bad("NO"),
        };
        return (bad("unreachable"), takes_over);
    };
    if !member {
        return (("witness".into(), Style::new()), none());
    }

    let led: Vec<&str> = groups
        .iter()
        .filter(|group| group.master.as_deref() == Some(name))
        .map(|group| group.name.as_str())
        .collect();
    let role = match led.as_slice() {
        [] if *standing == Standing::Ready => ("standby".into(), Style::new()),
        [] => bad(standing),
        led if led.len() == groups.len() => good("master"),
        [one] => good(&format!("master of {one}")),
        led => good(&format!("master of {}", led.len())),
    };

    let able = |group: &GroupDocument| {
        let mut successors = group.verdict.as_ref()?.able.iter().enumerate();
        successors.find(|(_, it)| it.node == name).map(|(rank, it)| (it.able, rank))
    };
    let others: Vec<(bool, usize)> = groups.iter().filter_map(able).collect();
    let could = others.iter().filter(|(able, _)| *able).count();
    let successors =
        groups.iter().filter_map(|group| group.verdict.as_ref()).flat_map(|it| &it.able);
    let own: Vec<_> = successors.filter(|it| it.node == name).collect();
    let tries = own.iter().all(|it| it.obstacle.as_deref() == Some("preflight"));
    let has_defect = own.iter().any(|successor| successor.defect.is_some());

    let takes_over = match (others.as_slice(), could) {
        ([], _) => none(),
        (_, 0) if tries => bad("may fail"),
        (_, 0) => bad("NO"),
        _ if has_defect => bad("may fail"),
        ([(_, 0)], _) => good("yes, next"),
        (others, could) if could == others.len() => good("yes"),
        (others, could) => bad(&format!("{could} of {}", others.len())),
    };
    (role, takes_over)
}

fn configuration(consistent: Option<bool>) -> (String, Style) {
    match consistent {
        Some(true) => good("in sync"),
        Some(false) => bad("DIFFERS"),
        None => ("unknown".into(), FAINT),
    }
}

fn good(text: &str) -> (String, Style) {
    (text.into(), GOOD)
}

fn bad(text: &str) -> (String, Style) {
    (text.into(), BAD)
}

fn none() -> (String, Style) {
    ("–".into(), FAINT)
}
