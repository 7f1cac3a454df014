use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;

use super::*;
use crate::{ContentError, RawScanSettings, SharedConfigEntry, Variables, content};

/// A directory with files, and the scan settings for it.
struct Tree {
    directory: tempfile::TempDir,
    wanted: RawScanSettings,
}

impl Tree {
    fn new(files: &[(&str, &str)]) -> Self {
        // In memory: many small files on a busy disk would take their time.
        let directory = tempfile::tempdir_in("/dev/shm").unwrap();
        let wanted = RawScanSettings {
            files: vec![format!("{}/**/*", directory.path().display())],
            ignore: Vec::new(),
            digest_only: Vec::new(),
            applied: None,
            variables: Variables { node: "lb-a".to_owned(), links: Vec::new() },
        };
        let tree = Self { directory, wanted };
        files.iter().for_each(|(name, text)| tree.write(name, text));
        tree
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn name(&self, name: &str) -> EntryName {
        EntryName::File(self.path(name).display().to_string())
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn settings(&self) -> Settings {
        Settings::parse(&self.wanted).unwrap()
    }

    fn scanner(&self) -> Scanner {
        Scanner::new(self.settings())
    }

    fn scan(&self) -> Manifest {
        self.scanner().scan(&ExternalInputs::default())
    }

    fn entry(&self, name: &str) -> Entry {
        self.scan().entries.get(&self.name(name)).unwrap_or_else(|| panic!("{name}")).clone()
    }

    /// The files of a manifest by their names here.
    fn names(&self, manifest: &Manifest) -> Vec<String> {
        let root = format!("{}/", self.directory.path().display());
        let short = |name: &EntryName| match name {
            EntryName::File(path) => Some(path.strip_prefix(&root).unwrap_or("").to_owned()),
            EntryName::Shared
            | EntryName::Command(_)
            | EntryName::Package(_)
            | EntryName::Unmounted(_) => None,
        };
        manifest.entries.keys().filter_map(short).collect()
    }
}

/// A change to a tree.
type Change<'a> = &'a dyn Fn(&Tree);

#[test]
fn only_relevant_changes_affect_the_digest() {
    let change: [(&str, Change<'_>, bool); 8] = [
        ("nothing", &|_| {}, true),
        ("the time", &|tree| tree.write("a", "one"), true),
        ("the content", &|tree| tree.write("a", "two"), false),
        ("an empty content", &|tree| tree.write("a", ""), false),
        (
            "the mode",
            &|tree| {
                fs::set_permissions(tree.path("a"), fs::Permissions::from_mode(0o600)).unwrap();
            },
            false,
        ),
        ("a new file", &|tree| tree.write("deep/b", ""), false),
        ("an empty directory", &|tree| fs::create_dir(tree.path("empty")).unwrap(), true),
        ("the file removed", &|tree| fs::remove_file(tree.path("a")).unwrap(), false),
    ];

    for (what, change, equal) in change {
        let tree = Tree::new(&[("a", "one")]);
        let mut scanner = tree.scanner();
        let before = scanner.scan(&ExternalInputs::default());
        change(&tree);
        let after = scanner.scan(&ExternalInputs::default());
        assert_eq!(before.digest() == after.digest(), equal, "{what}");
        assert_eq!(after, tree.scan(), "{what}: what is remembered is what there is");
    }
}

#[test]
fn owners_are_compared_by_name() {
    if !rustix::process::geteuid().is_root() {
        return vipward_test_support::skip("only root can change a file's owner");
    }
    let tree = Tree::new(&[("a", "one")]);
    let facts = tree.entry("a").file.unwrap();
    assert_eq!((&*facts.owner, &*facts.group), ("root", "root"), "tests run as root");
    std::os::unix::fs::chown(tree.path("a"), Some(1), Some(54_321)).unwrap();
    let changed = tree.entry("a").file.unwrap();
    assert_eq!((&*changed.owner, &*changed.group), ("daemon", "54321"));
}

#[test]
fn links_are_followed_and_shown() {
    let tree = Tree::new(&[("available/a", "one"), ("other/a", "one"), ("modules/m", "m")]);
    symlink("../available/a", tree.path("other/link")).unwrap();
    symlink("../modules", tree.path("other/modules")).unwrap();
    symlink("nowhere", tree.path("other/dangling")).unwrap();
    symlink("round", tree.path("other/round")).unwrap();
    symlink("..", tree.path("other/up")).unwrap();
    symlink("/dev/null", tree.path("other/null")).unwrap();
    let manifest = tree.scan();
    let names = ["dangling", "link", "modules", "modules/m", "null", "round", "up"];
    let expected: Vec<String> = names.iter().map(|name| format!("other/{name}")).collect();
    let found = tree.names(&manifest);
    for name in &expected {
        assert!(found.contains(name), "{name} is in {found:?}");
    }
    assert_eq!(found.len(), 3 + expected.len(), "{found:?}");
    assert_eq!(manifest.problems().collect::<Vec<_>>(), []);

    let link = |name: &str| manifest.entries[&tree.name(name)].file.clone().unwrap();
    assert_eq!(link("other/link").link.as_deref(), Some("../available/a"));
    assert_eq!(link("other/link").content, link("other/a").content, "the content at its end");
    assert_eq!(link("other/dangling").link.as_deref(), Some("nowhere"));

    // A link's target path is compared, even if the content is the same.
    fs::remove_file(tree.path("other/link")).unwrap();
    symlink("../other/a", tree.path("other/link")).unwrap();
    let changed = tree.scan();
    assert_ne!(
        changed.entries[&tree.name("other/link")],
        manifest.entries[&tree.name("other/link")]
    );
    assert_ne!(changed.digest(), manifest.digest());
}

#[test]
fn a_change_to_a_links_target_is_detected() {
    let tree = Tree::new(&[("available/a", "one")]);
    let elsewhere = tempfile::tempdir().unwrap();
    fs::write(elsewhere.path().join("b"), "b").unwrap();
    symlink(elsewhere.path().join("b"), tree.path("link")).unwrap();
    let mut scanner = tree.scanner();
    let before = scanner.scan(&ExternalInputs::default());
    fs::write(elsewhere.path().join("b"), "c").unwrap();
    assert_ne!(scanner.scan(&ExternalInputs::default()).digest(), before.digest());
}

#[test]
fn special_files_are_never_opened() {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    let tree = Tree::new(&[("a", "one")]);
    mknodat(CWD, tree.path("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(tree.path("socket")).unwrap();
    let manifest = tree.scan();
    assert_eq!(tree.names(&manifest), ["a", "pipe", "socket"]);
    assert_eq!(manifest.problems().count(), 0);
    let pipe = &manifest.entries[&tree.name("pipe")];
    let socket = &manifest.entries[&tree.name("socket")];
    assert!(pipe.digest_only && socket.digest_only);
    assert_ne!(pipe.file.as_ref().unwrap().content, socket.file.as_ref().unwrap().content);
    fs::remove_file(tree.path("pipe")).unwrap();
    tree.write("pipe", "");
    assert_ne!(tree.scan().digest(), manifest.digest(), "an empty file is something else");
}

#[test]
fn a_problem_makes_a_node_differ_from_every_other() {
    let tree = Tree::new(&[("a", "one")]);
    symlink("/proc/self/mem", tree.path("broken")).unwrap();
    let other = RawScanSettings {
        variables: Variables { node: "lb-b".to_owned(), links: Vec::new() },
        ..tree.wanted.clone()
    };
    let scan = || Scanner::new(Settings::parse(&other).unwrap()).scan(&ExternalInputs::default());
    let (here, there) = (tree.scan(), scan());
    let problems: Vec<_> = here.problems().collect();
    let sentence = "it could not be read: Input/output error (os error 5)";
    assert_eq!(problems, [(&tree.name("broken"), sentence)]);
    assert_ne!(here.digest(), there.digest());
    assert_eq!(here.digest(), tree.scan().digest(), "but not from itself");
    fs::remove_file(tree.path("broken")).unwrap();
    assert_eq!(tree.scan().digest(), scan().digest(), "without it they are equal");
}

#[test]
fn exceeding_a_limit_is_reported_as_a_problem() {
    let rows: [(&str, Change<'_>, &str); 3] = [
        (
            "large",
            &|tree| {
                fs::File::create(tree.path("large")).unwrap().set_len((16 << 20) + 1).unwrap();
            },
            "it is larger than 16 MiB",
        ),
        (
            "d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d/d",
            &|tree| {
                fs::create_dir_all(tree.path(&"d/".repeat(40))).unwrap();
            },
            "it is deeper than 32 directories below ",
        ),
        (
            "a\\xff",
            &|tree| {
                use std::os::unix::ffi::OsStrExt as _;
                fs::write(tree.directory.path().join(std::ffi::OsStr::from_bytes(b"a\xff")), "")
                    .unwrap();
            },
            "its name is not UTF-8: ",
        ),
    ];

    for (name, make, expected) in rows {
        let tree = Tree::new(&[("a", "one")]);
        make(&tree);
        let manifest = tree.scan();
        let problem =
            manifest.entries.get(&tree.name(name)).and_then(|entry| entry.problem.clone());
        let problem = problem.unwrap_or_else(|| panic!("{name}: {:?}", manifest.problems().next()));
        assert!(problem.starts_with(expected), "{name}: {problem}");
    }
}

#[test]
fn too_many_files_or_bytes_are_a_problem() {
    let tree = Tree::new(&[("a", "1234"), ("b/c", "1234"), ("d", "1234")]);
    let files = "more than 2 files match: narrow the patterns, or exclude paths with `!`";
    let rows = [
        (Limits { files: 3, bytes: 12 }, None),
        (Limits { files: 2, bytes: 12 }, Some(files)),
        (
            Limits { files: 3, bytes: 11 },
            Some("it brings the total size of all files above 11 bytes"),
        ),
    ];

    for (bounds, expected) in rows {
        let scan = || Scanner { bounds, ..tree.scanner() }.scan(&ExternalInputs::default());
        let manifest = scan();
        let problems: Vec<_> = manifest.problems().map(|(_, problem)| problem).collect();
        assert_eq!(problems, expected.into_iter().collect::<Vec<_>>(), "{bounds:?}");
        assert_eq!(scan().digest(), manifest.digest(), "always the same");
    }
    assert_eq!((LIMITS.files, LIMITS.bytes), (20_000, 1 << 30));
}

#[test]
fn ten_thousand_small_files_are_read_once() {
    let tree = Tree::new(&[]);
    let files = 10_000;
    for at in 0..files {
        fs::write(tree.path(&format!("{at}")), format!("{at}")).unwrap();
    }

    let mut scanner = tree.scanner();
    let first = scanner.scan(&ExternalInputs::default());
    assert_eq!(first.entries.len(), files + 1);

    // Until they have settled, they may be read again; then none is.
    std::thread::sleep(SETTLE_PERIOD);
    scanner.scan(&ExternalInputs::default());
    let walk = walk(&scanner.settings.files, files);
    assert_eq!(scanner.read_changed(&walk.found).len(), 0);
    assert_eq!(scanner.scan(&ExternalInputs::default()), first);

    fs::write(tree.path("77"), "changed").unwrap();
    let again = scanner.scan(&ExternalInputs::default());
    let differ = first.entries.iter().filter(|(name, entry)| again.entries[*name] != **entry);
    assert_eq!(differ.map(|(name, _)| name).collect::<Vec<_>>(), [&tree.name("77")]);
}

#[test]
fn a_change_too_quick_for_the_clock_is_seen() {
    let tree = Tree::new(&[("a", "0000")]);
    let mut scanner = tree.scanner();
    for at in 1..300 {
        tree.write("a", &format!("{at:04}"));
        let content =
            scanner.scan(&ExternalInputs::default()).entries[&tree.name("a")].file.clone().unwrap();
        assert_eq!(content.content, Hash::of(format!("{at:04}").as_bytes()));
    }
}

/// Runs `change` repeatedly on a second thread while `body` runs.
fn meanwhile<T>(change: impl Fn(usize) + Sync, body: impl FnOnce() -> T) -> T {
    struct Stop<'s>(&'s std::sync::atomic::AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| (0..).take_while(|_| !stop.load(Ordering::Relaxed)).for_each(&change));
        let _stop = Stop(&stop); // Also stops the other thread if the body panics.
        body()
    })
}

#[test]
fn files_that_come_and_go_while_scanning_do_no_harm() {
    let tree = Tree::new(&[("stays", "one")]);
    let change = |_| {
        tree.write("d/e/f", "x");
        symlink("d", tree.path("link")).unwrap();
        fs::remove_dir_all(tree.path("d")).unwrap();
        fs::remove_file(tree.path("link")).unwrap();
    };
    meanwhile(change, || {
        let mut scanner = tree.scanner();
        for _ in 0..300 {
            let manifest = scanner.scan(&ExternalInputs::default());
            assert!(manifest.entries.contains_key(&tree.name("stays")));
            for (name, problem) in manifest.problems() {
                assert_eq!(problem, "it keeps changing while it is read", "{name:?}");
            }
        }
    });
}

/// A file is rewritten in place, with the same size, while it is scanned. A scan may read a partial write, but that
/// result must not remain cached after the writer has stopped.
#[test]
fn nothing_read_of_a_changing_file_is_remembered() {
    let tree = Tree::new(&[("a", "")]);
    let mut scanner = tree.scanner();
    for round in 0..20_u8 {
        let write = |at: usize| {
            let letter = b'a' + u8::try_from(at % 26).unwrap();
            let file = fs::File::options().write(true).open(tree.path("a")).unwrap();
            std::io::Write::write_all(&mut &file, &vec![letter; 128 << 10]).unwrap();
        };
        meanwhile(write, || (0..5).for_each(|_| drop(scanner.scan(&ExternalInputs::default()))));
        write(usize::from(round));
        let manifest = scanner.scan(&ExternalInputs::default());
        let facts = manifest.entries[&tree.name("a")].file.clone().unwrap();
        assert_eq!(facts.content, Hash::of(&vec![b'a' + round; 128 << 10]), "round {round}");
    }
}

#[test]
fn private_keys_are_never_transmitted() {
    let key = "-----BEGIN EC PRIVATE KEY-----\n";
    let tree = Tree::new(&[("a", "one"), ("key.pem", key), ("b.key", "x"), ("ssl/c", "x")]);
    let declared = format!("{}/ssl/*", tree.directory.path().display());
    let tree = Tree {
        wanted: RawScanSettings { digest_only: vec![declared], ..tree.wanted.clone() },
        ..tree
    };
    symlink("b.key", tree.path("link")).unwrap();

    let manifest = tree.scan();
    let outside = ExternalInputs::default();
    for (name, secret) in
        [("a", false), ("key.pem", true), ("b.key", true), ("ssl/c", true), ("link", true)]
    {
        let entry = &manifest.entries[&tree.name(name)];
        assert_eq!(entry.digest_only, secret, "{name}");
        let told = content(&tree.settings(), &outside, &manifest, &tree.name(name), entry.digest);
        assert_eq!(told == Err(ContentError::DigestOnly), secret, "{name}: {told:?}");
    }

    // A file that has become a key since the scan is not transmitted either.
    let digest = manifest.entries[&tree.name("a")].digest;
    tree.write("a", key);
    let told = content(&tree.settings(), &outside, &manifest, &tree.name("a"), digest);
    assert_eq!(told, Err(ContentError::DigestOnly));
}

#[test]
fn content_is_returned_only_while_it_matches_the_manifest() {
    let tree = Tree::new(&[("a", "one\n# lb-a\n"), ("gone", "x")]);
    let wanted = RawScanSettings { ignore: vec!["# {{node}}".to_owned()], ..tree.wanted.clone() };
    let tree = Tree { wanted, ..tree };
    symlink("nowhere", tree.path("dangling")).unwrap();
    let outside = ExternalInputs {
        shared: SharedConfigEntry { digest: Hash::of(b"{}"), text: "{}".to_owned() },
        commands: [
            ("nginx -v".to_owned(), Ok(b"nginx 1.22\n# lb-a\n".to_vec())),
            ("hang".to_owned(), Err("it did not end within 5 s".into())),
        ]
        .into(),
        packages: [("nginx".to_owned(), Ok("1.22.1-9".to_owned()))].into(),
    };
    let settings = tree.settings();
    let manifest = Scanner::new(settings.clone()).scan(&outside);
    let told = |name: &EntryName| {
        content(&settings, &outside, &manifest, name, manifest.entries[name].digest)
    };
    let command = |text: &str| EntryName::Command(text.to_owned());
    assert_eq!(told(&tree.name("a")).unwrap(), b"one\n# lb-a\n", "as it is on disk");
    assert_eq!(manifest.entries[&tree.name("a")].file.clone().unwrap().content, Hash::of(b"one\n"));
    assert_eq!(told(&EntryName::Shared).unwrap(), b"{}");
    assert_eq!(told(&command("nginx -v")).unwrap(), b"nginx 1.22\n# lb-a\n");
    assert_eq!(manifest.entries[&command("nginx -v")].digest, Hash::of(b"nginx 1.22\n"));
    assert_eq!(told(&EntryName::Package("nginx".to_owned())).unwrap(), b"1.22.1-9");
    let refused = ContentError::None("it did not end within 5 s".to_owned());
    assert_eq!(told(&command("hang")), Err(refused));
    assert!(matches!(told(&tree.name("dangling")), Err(ContentError::None(_))));

    tree.write("a", "two\n");
    assert_eq!(told(&tree.name("a")), Err(ContentError::Changed));
    fs::remove_file(tree.path("gone")).unwrap();
    assert_eq!(told(&tree.name("gone")), Err(ContentError::Gone));
    let digest = manifest.entries[&tree.name("a")].digest;
    for (name, digest, expected) in [
        (tree.name("a"), Hash::default(), ContentError::Changed),
        (EntryName::File("/etc/shadow".to_owned()), digest, ContentError::Gone),
        (tree.name("../../../etc/shadow"), digest, ContentError::Gone),
    ] {
        assert_eq!(
            content(&settings, &outside, &manifest, &name, digest),
            Err(expected),
            "{name:?}"
        );
    }
}

#[test]
fn without_consistency_the_digest_is_that_of_the_shared_part() {
    let tree = Tree::new(&[("a", "one")]);
    let wanted = RawScanSettings { files: Vec::new(), ..tree.wanted.clone() };
    let shared = SharedConfigEntry { digest: Hash::of(b"{}"), text: "{}".to_owned() };
    let outside = ExternalInputs { shared, ..ExternalInputs::default() };
    let manifest = Scanner::new(Settings::parse(&wanted).unwrap()).scan(&outside);
    assert_eq!(manifest.digest(), Hash::of(b"{}"));
}

#[test]
fn patterns_without_matches_are_reported() {
    let tree = Tree::new(&[("a.conf", "")]);
    let patterns = ["absent/**/*", "*.conf", "*.cnf", "{a,b}.conf"];
    let files = patterns.map(|pattern| tree.path(pattern).display().to_string());
    let wanted = RawScanSettings { files: files.to_vec(), ..tree.wanted.clone() };
    let mut scanner = Scanner::new(Settings::parse(&wanted).unwrap());
    assert_eq!(scanner.scan(&ExternalInputs::default()).problems().count(), 0);
    let remarks = scanner.remarks();
    assert_eq!(remarks.len(), 2, "{remarks:?}");
    assert!(remarks[0].contains(&files[0]) && remarks[1].contains(&files[2]), "{remarks:?}");
    std::fs::write(tree.path("b.cnf"), "").unwrap();
    scanner.scan(&ExternalInputs::default());
    assert_eq!(scanner.remarks().len(), 1);
}

/// Scans as the node `node`, on a thread that is not root.
fn scan_unprivileged(tree: &Tree, node: &str) -> Manifest {
    let mut wanted = tree.wanted.clone();
    wanted.variables.node = node.to_owned();
    fs::set_permissions(tree.path(""), fs::Permissions::from_mode(0o755)).unwrap();
    let scan = || {
        if rustix::process::geteuid().is_root() {
            rustix::thread::set_thread_uid(rustix::thread::Uid::from_raw(65_534)).unwrap();
        }
        Scanner::new(Settings::parse(&wanted).unwrap()).scan(&ExternalInputs::default())
    };
    std::thread::scope(|scope| scope.spawn(scan).join().unwrap())
}

#[test]
fn an_unreadable_file_is_never_in_sync_and_is_represented_by_its_metadata() {
    let tree = Tree::new(&[("nginx.conf", "a\n")]);
    let readable = scan_unprivileged(&tree, "lb-a");
    assert_eq!(readable.contents_digest(), readable.digest());
    let write_secret = |text: &str| {
        let _ = fs::remove_file(tree.path("secret"));
        tree.write("secret", text);
        fs::set_permissions(tree.path("secret"), fs::Permissions::from_mode(0o000)).unwrap();
    };
    write_secret("alice\n");
    let (master, standby) = (scan_unprivileged(&tree, "lb-a"), scan_unprivileged(&tree, "lb-b"));
    assert_eq!(master.entries.values().filter(|entry| entry.is_denied).count(), 1);
    assert_ne!(master.digest(), standby.digest());
    assert_eq!(master.contents_digest(), standby.contents_digest());
    let sentence = crate::compare(&master, &standby)[0].sentence("lb-a", "lb-b");
    assert!(
        sentence.contains("is unverified") && sentence.contains("Permission denied"),
        "{sentence}"
    );

    write_secret("alice\nbob\n");
    assert_ne!(master.contents_digest(), scan_unprivileged(&tree, "lb-b").contents_digest());
}

#[test]
fn an_excluded_link_into_a_closed_directory_is_no_entry() {
    let (mut tree, closed) = (Tree::new(&[("nginx.conf", "a\n")]), Tree::new(&[("key", "a\n")]));
    symlink(closed.path("key"), tree.path("privkey.pem")).unwrap();
    fs::set_permissions(closed.path(""), fs::Permissions::from_mode(0o000)).unwrap();
    assert_eq!(scan_unprivileged(&tree, "lb-a").problems().count(), 1);
    tree.wanted.files.push("!**/*.pem".to_owned());
    assert_eq!(tree.names(&scan_unprivileged(&tree, "lb-a")), ["nginx.conf"]);
    fs::set_permissions(closed.path(""), fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn files_beyond_a_bound_are_a_difference() {
    let tree = Tree::new(&[("a", ""), ("b", ""), ("c", "")]);
    let mut scanner = Scanner { bounds: Limits { files: 2, ..LIMITS }, ..tree.scanner() };
    let manifest = scanner.scan(&ExternalInputs::default());
    assert_eq!((manifest.problems().count(), manifest.contents_digest()), (1, manifest.digest()));
}

#[test]
fn the_loadable_digest_covers_the_files_but_not_the_shared_settings() {
    let tree = Tree::new(&[("nginx.conf", "a\n")]);
    let original = scan_unprivileged(&tree, "lb-a");

    let mut reconfigured = original.clone();
    reconfigured.entries.get_mut(&EntryName::Shared).unwrap().digest = Hash::of(b"other");
    assert_ne!(reconfigured.contents_digest(), original.contents_digest());
    assert_eq!(reconfigured.loadable_digest(), original.loadable_digest());

    tree.write("nginx.conf", "b\n");
    assert_ne!(scan_unprivileged(&tree, "lb-a").loadable_digest(), original.loadable_digest());
}

#[test]
fn a_file_is_private_if_its_group_or_an_acl_entry_is_denied_access() {
    let names = ["public", "granted", "group", "denied", "closed/file", "listed/file"];
    let paths = names.map(|name| format!("conf/{name}"));
    let mut tree = Tree::new(&paths.each_ref().map(|path| (path.as_str(), "")));
    tree.wanted.files = vec![format!("{}/**/*", tree.path("conf").display())];

    for (name, mode) in [("", 0o755), ("conf/group", 0o604), ("conf/closed", 0o705)] {
        fs::set_permissions(tree.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    for (name, everybody, named) in
        [("conf/granted", 4, 4), ("conf/denied", 4, 0), ("conf/listed", 5, 4)]
    {
        // The entries are for the owner, user 7, the group, the mask and the others.
        let entries = [(1, 7), (2, named), (4, everybody), (16, everybody), (32, everybody)];
        let entries = entries.map(|(tag, granted)| [tag, 0, granted, 0, 7, 0, 0, 0]).concat();
        let acl = [&[2, 0, 0, 0], &entries[..]].concat();
        rustix::fs::setxattr(
            tree.path(name),
            "system.posix_acl_access",
            &acl,
            rustix::fs::XattrFlags::empty(),
        )
        .unwrap();
    }

    for (index, path) in paths.iter().enumerate() {
        assert_eq!(tree.entry(path).file.unwrap().is_private(), index >= 2, "{path}");
        assert_eq!(crate::is_restricted(&tree.path(path)), index >= 2, "{path}");
    }
}

#[test]
fn a_file_is_private_if_any_directory_on_the_way_to_it_is() {
    let mut tree = Tree::new(&[("conf/public", ""), ("conf/inner/file", ""), ("outer/file", "")]);
    tree.wanted.files = vec![format!("{}/**/*", tree.path("conf").display())];
    symlink("../outer/file", tree.path("conf/link")).unwrap();
    symlink("../outer", tree.path("conf/linked")).unwrap();
    let set_mode = |name, mode| {
        fs::set_permissions(tree.path(name), fs::Permissions::from_mode(mode)).unwrap()
    };
    let is_private = |name| tree.entry(name).file.unwrap().is_private();

    for (name, mode) in [("", 0o755), ("conf/inner", 0o750), ("outer", 0o700)] {
        set_mode(name, mode);
    }
    assert!(!is_private("conf/public"));
    for name in ["conf/inner/file", "conf/link", "conf/linked/file"] {
        assert!(is_private(name), "{name}");
    }

    // The directories above the compared one are not part of the configuration.
    let digest = tree.scan().digest();
    set_mode("", 0o700);
    assert!(is_private("conf/public"));
    assert_eq!(tree.scan().digest(), digest);
}
