//! Preserves this node's ignored lines, name and addresses in a pulled file.

use crate::lines::{lines, split_break};
use crate::mask::occurs_at;
use crate::{Rules, Variables};

/// Replacements of the peer's name and addresses by this node's, applied to masked values and to the ignored lines of
/// a new file.
#[derive(Clone, Debug, Default)]
pub struct Substitutions(Vec<(String, String)>);

impl Substitutions {
    /// Maps the peer's name and link addresses to this node's. If this node has fewer links, its last link is
    /// reused.
    #[must_use]
    pub fn new(theirs: &Variables, own: &Variables) -> Self {
        let mut pairs = vec![(theirs.node.clone(), own.node.clone())];
        for (index, link) in theirs.links.iter().enumerate() {
            if let Some(own) = own.links.get(index).or_else(|| own.links.last()) {
                pairs.push((link.to_string(), own.to_string()));
            }
        }
        pairs.retain(|(theirs, _)| !theirs.is_empty());
        // The longest first: a name may be the beginning of another.
        pairs.sort_by_key(|(theirs, _)| std::cmp::Reverse(theirs.len()));
        Self(pairs)
    }

    /// The line with this node's values in it.
    fn apply(&self, line: &[u8]) -> Vec<u8> {
        let mut replaced = Vec::with_capacity(line.len());
        let mut at = 0;
        while let Some(byte) = line.get(at) {
            let here = self.0.iter().find(|(theirs, _)| occurs_at(line, at, theirs));
            if let Some((theirs, own)) = here {
                replaced.extend_from_slice(own.as_bytes());
                at += theirs.len();
            } else {
                replaced.push(*byte);
                at += 1;
            }
        }
        replaced
    }
}

/// The fetched content with this node's own lines in place of those that are dropped, and its own values in place of
/// those that are masked.
///
/// `local` is what this node has now, if it has the file at all.
pub(super) fn merge(
    fetched: &[u8],
    local: Option<&[u8]>,
    (theirs, own): (&Rules, &Rules),
    substitutions: &Substitutions,
) -> Result<Vec<u8>, String> {
    let with_own_values = |line: &[u8]| {
        theirs
            .replace_masked(line, |variable| substitutions.apply(variable.value.as_bytes()))
            .into_owned()
    };

    let Some(local) = local else {
        let line = |line: &[u8]| {
            if theirs.drops(line) { substitutions.apply(line) } else { with_own_values(line) }
        };
        return Ok(lines(fetched).flat_map(line).collect());
    };

    let kept: Vec<&[u8]> = lines(local).filter(|line| own.drops(line)).collect();
    let replaced = lines(fetched).filter(|line| theirs.drops(line)).count();
    if kept.len() != replaced {
        return Err(format!(
            "it has {replaced} node-specific lines on the other node and {} here, so they cannot be matched up",
            kept.len()
        ));
    }

    let mut kept = kept.into_iter();
    let mut merged = Vec::with_capacity(fetched.len());
    for line in lines(fetched) {
        match if theirs.drops(line) { kept.next() } else { None } {
            Some(own) => {
                merged.extend_from_slice(split_break(own).0);
                merged.extend_from_slice(split_break(line).1);
            }
            None => merged.extend(with_own_values(line)),
        }
    }
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pull::fixture::rules;

    fn substitutions() -> Substitutions {
        let variables = |node: &str, links: &[&str]| Variables {
            node: node.to_owned(),
            links: links.iter().map(|link| link.parse().unwrap()).collect(),
        };
        let theirs = variables("lb-a", &["10.0.1.1", "fd00::1"]);
        Substitutions::new(&theirs, &variables("lb-b", &["10.0.1.2"]))
    }

    #[test]
    fn replaces_only_whole_values() {
        for (given, expected) in [
            ("listen 10.0.1.1:80;", "listen 10.0.1.2:80;"),
            ("# see 10.0.1.1.", "# see 10.0.1.2."),
            ("10.0.1.11 110.0.1.1 10.0.1.1.5", "10.0.1.11 110.0.1.1 10.0.1.1.5"),
            ("lb-a lb-a.example.com xlb-a lb-ab", "lb-b lb-b.example.com xlb-a lb-ab"),
            ("[fd00::1]:80 fd00::12 fd00::1:2", "[10.0.1.2]:80 fd00::12 fd00::1:2"),
        ] {
            let found = substitutions().apply(given.as_bytes());
            assert_eq!(String::from_utf8(found).unwrap(), expected);
        }
    }

    #[test]
    fn masked_lines_are_copied_with_this_nodes_address() {
        let rules = |link: &str| {
            let variables = Variables { node: "lb".to_owned(), links: vec![link.parse().unwrap()] };
            Rules::parse(&["(bind|source) {{only:link:0}}".to_owned()], &variables).unwrap()
        };
        let (theirs, own) = (rules("10.0.1.1"), rules("10.0.1.2"));

        for template in [
            "bind OWN:80 ssl crt lb-a.pem\nbind OWN:81\n",
            "bind OWN:81\r\nbind OWN:80",
            "bind OWN:80\nbind OWN:81\nserver lb-a 10.0.1.1 source OWN\n",
            "bind :80\n",
        ] {
            for local in [Some(&b"bind 10.0.1.2:80\nbind 10.0.1.2:81\n"[..]), None] {
                let fetched = template.replace("OWN", "10.0.1.1").into_bytes();
                let merged = merge(&fetched, local, (&theirs, &own), &substitutions()).unwrap();

                assert_eq!(String::from_utf8_lossy(&merged), template.replace("OWN", "10.0.1.2"));
                assert_eq!(own.hash(&merged), theirs.hash(&fetched));
            }
        }
    }

    #[test]
    fn keeps_the_lines_of_this_node() {
        for (fetched, local, expected) in [
            (
                "a\n#node A1\nb\n#node A2\n",
                Some("#node B1\n#node B2\nold\n"),
                Ok("a\n#node B1\nb\n#node B2\n"),
            ),
            ("a\n#node A1", Some("#node B1\nold"), Ok("a\n#node B1")),
            ("#node A1\na\n", Some("old\n#node B1"), Ok("#node B1\na\n")),
            ("lb-a\n#node lb-a\n", None, Ok("lb-a\n#node lb-b\n")),
            ("a\n", Some("b"), Ok("a\n")),
            (
                "a\n#node A1\n",
                Some("a\n"),
                Err("it has 1 node-specific lines on the other node and 0 here"),
            ),
            (
                "a\n",
                Some("#node B1\n"),
                Err("it has 0 node-specific lines on the other node and 1 here"),
            ),
        ] {
            let local = local.map(str::as_bytes);
            let rules = rules();
            let found = merge(fetched.as_bytes(), local, (&rules, &rules), &substitutions());
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected.as_bytes()),
                (Err(found), Err(expected)) => assert!(found.starts_with(expected), "{found}"),
                (found, expected) => panic!("{found:?}, not {expected:?}, of {fetched}"),
            }
        }
    }
}
