//! Serves `docs/runbook.md`, so that the status page and alerts can link to the runbook of the running version.

use std::fmt::Write as _;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

const RUNBOOK: &str = include_str!("../../../../docs/runbook.md");

const HEAD: &str = "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
    <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><title>vipward runbook</title>\
    <style>:root { color-scheme: light dark; } :target { background: #e5b04b66; }</style>\
    <pre style=\"white-space: pre-wrap; overflow-wrap: anywhere\">";

/// The runbook for browsers. The daemon serves no other page of the manual, so a link to one becomes a citation.
pub(super) fn rendered() -> String {
    let mut events = Vec::new();
    let mut cited_path = None;

    for (mut event, range) in Parser::new_ext(RUNBOOK, Options::ENABLE_TABLES).into_offset_iter() {
        if let Event::Start(Tag::Heading { id, .. }) = &mut event {
            *id = RUNBOOK.get(range).map(|heading| anchor(heading).into());
        }

        if let Event::Start(Tag::Link { dest_url, .. }) = &event
            && !dest_url.starts_with('#')
        {
            cited_path = Some(path_in_manual(dest_url));
        } else if let Some(path) = cited_path.take_if(|_| event == Event::End(TagEnd::Link)) {
            events.push(Event::InlineHtml(" <cite>[".into()));
            events.push(Event::Text(path.into()));
            events.push(Event::InlineHtml("]</cite>".into()));
        } else {
            events.push(event);
        }
    }

    // The table of contents follows the title.
    let title = events.iter().position(|event| matches!(event, Event::End(TagEnd::Heading(_))));
    events.insert(title.map_or(0, |end| end + 1), Event::Html(contents().into()));

    let mut page = include_str!("runbook.html").to_owned();
    pulldown_cmark::html::push_html(&mut page, events.into_iter());
    page
}

/// A link to each section, followed by the links to its entries.
fn contents() -> String {
    let mut list = String::new();
    for line in RUNBOOK.lines() {
        let (prefix, title) = match line.split_once(' ') {
            Some(("##", title)) => ("\n-", format!("**{title}**")),
            Some(("###", title)) => (" ·", title.to_owned()),
            Some(_) | None => continue,
        };
        // Writing to a string cannot fail.
        let _ = write!(list, "{prefix} [{title}](#{})", anchor(line));
    }

    let mut html = "<nav id=\"contents\" aria-label=\"Contents\">".to_owned();
    pulldown_cmark::html::push_html(&mut html, Parser::new(&list));
    html + "</nav>"
}

fn path_in_manual(link: &str) -> String {
    link.strip_prefix("../").map_or_else(|| format!("docs/{link}"), str::to_owned)
}

/// The runbook as preformatted text. Each section heading has the anchor that Markdown renderers give it.
pub(super) fn preformatted() -> String {
    let mut page = HEAD.to_owned();
    for line in RUNBOOK.lines() {
        let text = line.replace('&', "&amp;").replace('<', "&lt;");
        // Writing to a string cannot fail.
        let _ = match line.strip_prefix("##") {
            Some(heading) => writeln!(page, "<b id=\"{}\">{text}</b>", anchor(heading)),
            None => writeln!(page, "{text}"),
        };
    }
    page + "</pre></html>"
}

fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    words.chars().filter(|it| it.is_alphanumeric() || *it == '-').collect()
}

#[cfg(test)]
mod tests {
    use vipward_core::{AlarmName, Level, WarningName};

    use super::*;

    #[test]
    fn every_alarm_warning_status_and_alert_has_a_section() {
        let pages = [rendered(), preformatted()];
        let alarms = AlarmName::all().map(|alarm| alarm.as_str().to_owned());
        let warnings = WarningName::all().map(|warning| warning.as_str().to_owned());
        let levels = Level::ALL.map(|level| format!("status-{}", level.as_str()));
        let rules = include_str!("../../../../config/prometheus/vipward.rules.yml");
        let links = rules.split("/runbook#").skip(1).filter_map(|rest| rest.split('\'').next());
        for anchor in alarms.chain(warnings).chain(levels).chain(links.map(str::to_owned)) {
            let id = format!("id=\"{anchor}\"");
            assert!(pages.iter().all(|page| page.contains(&id)), "the runbook has no #{anchor}");
        }
    }

    #[test]
    fn every_link_of_the_rendered_page_has_a_target() {
        let page = rendered();
        let (_, body) = page.split_once("</nav>").unwrap();
        let links: Vec<_> =
            body.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();

        let headings = RUNBOOK.lines().filter(|line| line.starts_with("##")).count();
        assert_eq!(links.len(), RUNBOOK.matches("](#").count() + headings);
        for link in links {
            let anchor = link.strip_prefix('#').unwrap();
            assert_eq!(body.matches(&format!("id=\"{anchor}\"")).count(), 1, "{link}");
        }
        assert!(body.contains("<cite>[docs/replace.md") && !body.contains("]("));
    }
}
