//! Tests of the diff as it is shown to the operator.

use super::*;
use crate::{EntryName, Variables};

/// Drops lines that begin with `#node`.
fn rules() -> Rules {
    let variables = Variables { node: "lb-a".to_owned(), links: Vec::new() };
    Rules::parse(&["^#node".to_owned()], &variables).unwrap()
}

fn document(kind: DifferenceKind, here: Option<&[u8]>, there: Option<&[u8]>) -> DiffDocument {
    let rules = rules();
    let nodes = DiffNodes { here: "lb-a", there: "lb-b", own: &rules, theirs: &rules };
    let mut document = DiffDocument::new(&nodes);
    let name = EntryName::File("/etc/nginx/nginx.conf".to_owned());
    let contents = Contents { here: here.map(<[u8]>::to_vec), there: there.map(<[u8]>::to_vec) };
    document.add(&nodes, Difference { name, kind }, Ok(contents));
    document
}

fn content(here: &[u8], there: &[u8]) -> DiffDocument {
    document(DifferenceKind::Differs(vec![Aspect::Content]), Some(here), Some(there))
}

#[test]
fn shows_a_unified_diff_with_the_nodes_names() {
    let found =
        content(b"a\nb\nc\nd\nworkers 2;\ne\nf\ng\nh\n", b"a\nb\nc\nd\nworkers 4;\ne\nf\ng\nh");
    assert_eq!(
        found.render(false),
        "file /etc/nginx/nginx.conf differs: content\n\
         --- lb-a:/etc/nginx/nginx.conf\n\
         +++ lb-b:/etc/nginx/nginx.conf\n\
         @@ -2,8 +2,8 @@\n b\n c\n d\n-workers 2;\n+workers 4;\n e\n f\n g\n-h\n+h\n\
         \\ No newline at end of file\n"
    );
}

#[test]
fn lines_that_are_not_compared_are_counted_and_keep_their_numbers() {
    let found = content(b"#node lb-a\n#node x\na\n", b"#node lb-b\nb\n");
    assert!(
        found
            .render(false)
            .ends_with("@@ -3,1 +2,1 @@\n-a\n+b\n(not compared: 2 lines on lb-a, 1 on lb-b)\n")
    );
    // Contents that differ only in ignored lines are the same.
    assert_eq!(
        content(b"#node lb-a\na\n", b"#node lb-b\na\n").entries[0].content,
        ContentDiff::Same
    );
}

#[test]
fn a_file_on_one_side_is_shown_whole() {
    let found = document(DifferenceKind::OnlyThere, None, Some(b"a\nb\n"));
    assert_eq!(
        found.render(false),
        "file /etc/nginx/nginx.conf is only on lb-b\n\
         --- /dev/null\n+++ lb-b:/etc/nginx/nginx.conf\n@@ -0,0 +1,2 @@\n+a\n+b\n"
    );
    let found = document(DifferenceKind::OnlyHere, Some(b"a\nb\n"), None);
    assert!(found.render(false).ends_with("+++ /dev/null\n@@ -1,2 +0,0 @@\n-a\n-b\n"));
}

#[test]
fn binary_and_huge_contents_show_their_sizes() {
    let found = content(b"\0\x01\x02", b"\0");
    assert!(
        found.render(false).ends_with("binary contents differ: 3 bytes on lb-a, 1 bytes on lb-b\n")
    );
    let found = content(&vec![b'a'; MAX_CONTENT_SIZE + 1], b"b");
    assert!(found.render(false).contains("too large to be shown: 4194305 bytes on lb-a"));
}

#[test]
fn a_digest_only_difference_reveals_no_content() {
    let hidden = DifferenceKind::Differs(vec![Aspect::Hidden]);
    let found = document(hidden, Some(b"secret"), Some(b"other"));
    assert_eq!(found.render(true).matches("secret").count(), 0);
    assert_eq!(
        found.render(false),
        "file /etc/nginx/nginx.conf differs: content, which is confidential and not shown\n"
    );
    assert!(!serde_json::to_string(&found).unwrap().contains("secret"));
}

#[test]
fn a_mode_has_lines_of_its_own() {
    let mode = Aspect::Mode { here: 0o644, there: 0o600 };
    let found = document(DifferenceKind::Differs(vec![mode]), Some(b"a"), Some(b"a"));
    assert_eq!(
        found.render(false),
        "file /etc/nginx/nginx.conf differs: mode 0644 on lb-a, 0600 on lb-b\n\
         -mode 0644\n+mode 0600\n"
    );
}

#[test]
fn text_from_a_peer_is_escaped_for_the_terminal() {
    let found = content(b"a\n", b"\x1b]0;owned\x07\n\x1b[31mb\n\xe2\x80\xaec\n");
    let (plain, coloured) = (found.render(false), found.render(true));
    assert!(plain.contains("+\\x1b]0;owned\\x07\n"));
    assert!(!plain.chars().any(|character| character.is_control() && character != '\n'));
    assert!(!coloured.contains("\x1b]") && coloured.contains("\x1b[32m+\\x1b]0;"));
    // The text of a document from a different source is also escaped.
    let mut forged = found;
    forged.entries[0].sentence = "\x1b[2J".to_owned();
    assert!(!forged.render(false).contains('\x1b'));
}

#[test]
fn the_output_is_bounded() {
    let here: String = (0..50_000).map(|number| format!("{number}\n")).collect();
    let there: String = (0..50_000).map(|number| format!("{number}x\n")).collect();
    let found = content(here.as_bytes(), there.as_bytes());
    assert_eq!(found.entries[0].content.line_count(), MAX_ENTRY_LINES);
    assert!(found.render(false).contains("… 98000 more lines are not shown"));
}

#[test]
fn the_document_survives_json() {
    let found = content(b"a\n", b"b\n");
    let text = serde_json::to_string(&found).unwrap();
    assert_eq!(
        text,
        "{\"here\":\"lb-a\",\"there\":\"lb-b\",\"equal\":false,\"entries\":[{\
         \"name\":{\"file\":\"/etc/nginx/nginx.conf\"},\
         \"kind\":{\"change\":\"differs\",\"aspects\":[{\"aspect\":\"content\"}]},\
         \"sentence\":\"file /etc/nginx/nginx.conf differs: content\",\
         \"content\":{\"shown\":\"lines\",\"hunks\":[{\"here_start\":1,\"there_start\":1,\
         \"lines\":[{\"side\":\"here\",\"text\":\"a\"},{\"side\":\"there\",\"text\":\"b\"}]}],\
         \"ignored_here\":0,\"ignored_there\":0,\"left_out\":0}}]}"
    );
    assert_eq!(serde_json::from_str::<DiffDocument>(&text).unwrap(), found);
}

#[test]
fn a_masked_line_is_shown_unless_only_the_nodes_own_value_differs() {
    let rules = |node: &str| {
        let variables = Variables { node: node.to_owned(), links: Vec::new() };
        Rules::parse(&["{{only:node}}".to_owned()], &variables).unwrap()
    };
    let nodes =
        DiffNodes { here: "lb-a", there: "lb-b", own: &rules("lb-a"), theirs: &rules("lb-b") };

    for (there, shown_lines) in [("bind lb-b:80", 0), ("bind lb-b:81", 2), ("bind lb-a:80", 2)] {
        let contents = Contents { here: Some("bind lb-a:80".into()), there: Some(there.into()) };
        assert_eq!(diff(&nodes, &contents, 10).line_count(), shown_lines, "{there}");
    }
}
