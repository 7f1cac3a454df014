//! Tests of the planned changes, and of every reason to reject a plan.

use super::fixture::World;
use super::*;
use crate::{Entry, EntryName, FileFacts, Hash, Manifest, Patterns, Settings};

/// Describes the plan or refusal for one entry, given its state on each node.
fn refusal(world: &World, name: &EntryName, own: Option<Entry>, theirs: Option<Entry>) -> String {
    let common = (EntryName::File(format!("{}/common", world.root())), entry(|_| ()).unwrap());
    let manifest = |entry: Option<Entry>| Manifest {
        entries: entry
            .into_iter()
            .map(|entry| (name.clone(), entry))
            .chain([common.clone()])
            .collect(),
    };
    match Plan::new(&manifest(own), &manifest(theirs), &world.settings()) {
        Ok(plan) => format!("planned {} and {}", plan.len(), plan.dependent_entries().len()),
        Err(refusal) => refusal.to_string().replace("a pull cannot bring this node in sync: ", ""),
    }
}

fn entry(change: impl FnOnce(&mut Entry)) -> Option<Entry> {
    let file = FileFacts {
        content: Hash([1; 32]),
        mode: 0o644,
        owner: "root".into(),
        group: "root".into(),
        link: None,
        relies_on_acl: false,
        relies_on_directory: false,
        is_restricted: false,
    };
    let mut entry = Entry {
        digest: file.digest(),
        file: Some(file),
        size: 1,
        digest_only: false,
        unapplied: false,
        problem: None,
        is_denied: false,
        metadata: None,
    };

    change(&mut entry);
    entry.digest = entry.file.as_ref().map_or(Hash::default(), FileFacts::digest);
    Some(entry)
}

#[test]
fn files_that_the_sandbox_may_hide_from_the_peer_are_not_removed() {
    let manifest = |paths: &[&str]| Manifest {
        entries: paths
            .iter()
            .map(|path| (EntryName::File((*path).into()), entry(|_| ()).unwrap()))
            .collect(),
    };

    for (directory, setting) in SANDBOXED {
        let [site, other, pattern] =
            ["site", "other", "*"].map(|name| format!("{directory}/edge/{name}"));
        let files = Patterns::parse(&[pattern, "/etc/edge/*".to_owned()]).unwrap();
        let settings = Settings { files, ..Settings::clone(&World::new().settings()) };
        let own = manifest(&[&site, &other, "/etc/edge/main"]);

        let sandboxed = manifest(&["/etc/edge/main"]);
        let refusal = Plan::new(&own, &sandboxed, &settings).unwrap_err();
        assert!(refusal.to_string().contains(setting), "{refusal}");
        assert_eq!(Plan::partial(&own, &sandboxed, &settings).unwrap_err(), refusal);

        assert_eq!(Plan::new(&own, &manifest(&[&other]), &settings).unwrap().len(), 2);
    }
}

#[test]
fn plans_never_reach_beyond_the_declared_globs() {
    let world = World::new();
    let root = world.root();

    for (path, expected) in [
        ("/etc/shadow".to_owned(), "matches no declared pattern"),
        (format!("{root}/../../etc/shadow"), "is not a normalized absolute path"),
        (format!("{root}/./a"), "is not a normalized absolute path"),
        (format!("{root}//a"), "is not a normalized absolute path"),
        (format!("{root}/a/"), "is not a normalized absolute path"),
        (format!("{root}/a\0b"), "is not a normalized absolute path"),
        ("relative".to_owned(), "is not a normalized absolute path"),
        (
            format!("{root}/{}", "a/".repeat(100) + "a"),
            "is nested too deeply, or is in a staging directory",
        ),
        (format!("{root}/{STAGING_DIR}/0"), "matches no declared pattern"),
        (format!("{root}/excluded/x"), "matches no declared pattern"),
        (format!("{root}/cert.key"), "is never pulled: copy it by hand"),
        (format!("{root}/a"), ""),
    ] {
        let name = EntryName::File(path);
        let there = refusal(&world, &name, None, entry(|_| ()));
        let here = refusal(&world, &name, entry(|_| ()), None);
        let words = name.describe();
        let expected = if expected.is_empty() {
            "planned 1 and 0".to_owned()
        } else {
            format!("{words} {expected}")
        };
        let here = here.replace("remove it by hand", "copy it by hand");
        assert_eq!((here, there), (expected.clone(), expected));
    }
}

#[test]
fn plans_that_cannot_sync_the_node_are_refused_with_the_reason() {
    let world = World::new();
    let name = EntryName::File(format!("{}/a", world.root()));
    let file = |change: fn(&mut Entry)| {
        entry(|entry| {
            entry.file.as_mut().unwrap().content = Hash([2; 32]);
            change(entry);
        })
    };
    let link = |text: &str| {
        let text = Some(text.to_owned());
        entry(|entry| entry.file.as_mut().unwrap().link = text)
    };
    let forged = || file(|_| ()).map(|entry| Entry { digest: Hash([9; 32]), ..entry });
    let removed = || entry(|entry| (entry.file, entry.unapplied) = (None, true));
    let own = || entry(|_| ());

    let table: Vec<(Option<Entry>, Option<Entry>, &str)> = vec![
        (own(), file(|_| ()), "planned 1 and 0"),
        (own(), entry(|_| ()), "planned 0 and 0"),
        (entry(|entry| entry.unapplied = true), entry(|_| ()), "planned 0 and 1"),
        (
            own(),
            file(|entry| entry.unapplied = true),
            "is not loaded by the balancer on the other node: reload that balancer first",
        ),
        (own(), file(|entry| entry.digest_only = true), "is never pulled: copy it by hand"),
        (entry(|entry| entry.digest_only = true), file(|_| ()), "is never pulled: copy it by hand"),
        (
            entry(|entry| (entry.digest_only, entry.unapplied) = (true, true)),
            entry(|entry| entry.digest_only = true),
            "planned 0 and 1",
        ),
        (
            own(),
            file(|entry| entry.problem = Some("no".into())),
            "could not be read on the other node",
        ),
        (
            entry(|entry| entry.problem = Some("no".into())),
            file(|_| ()),
            "could not be read on this node",
        ),
        (own(), file(|entry| entry.size = 17 << 20), "is larger than 16777216 bytes"),
        (own(), file(|entry| entry.file = None), "has no mode or owner on the other node"),
        (
            own(),
            file(|entry| entry.file.as_mut().unwrap().mode = 0o4755),
            "has mode 4755 on the other node: copy it by hand",
        ),
        (
            own(),
            link("/etc/shadow"),
            "is a link to /etc/shadow, which no pattern declares on the other node",
        ),
        (
            own(),
            link("../../etc/shadow"),
            "is a link to ../../etc/shadow, which no pattern declares on the other node",
        ),
        (own(), forged(), "has an inconsistent digest on the other node"),
        (removed(), None, "planned 0 and 1"),
        (removed(), file(|_| ()), "planned 1 and 0"),
        (own(), link("b"), "is a link to b, which no pattern declares on the other node"),
    ];

    for (own, theirs, expected) in table {
        let found =
            refusal(&world, &name, own, theirs).replace(&format!("{} ", name.describe()), "");
        assert_eq!(found, expected);
    }

    for (name, expected) in [
        (
            EntryName::Shared,
            "vipward's configuration file cannot be pulled: copy the file to this node",
        ),
        (
            EntryName::Package("nginx".into()),
            "package nginx cannot be pulled: install the same version on this node",
        ),
        (
            EntryName::Command("nginx -v".into()),
            "output of `nginx ...` differs, but no file differs",
        ),
    ] {
        assert_eq!(refusal(&world, &name, own(), file(|_| ())), expected);
    }
}

#[test]
fn plans_that_exceed_the_limits_are_refused() {
    let world = World::new();
    let many = |count: usize, size: u64| Manifest {
        entries: (0..count)
            .map(|number| {
                let name = EntryName::File(format!("{}/{number}", world.root()));
                (name, entry(|entry| entry.size = size).unwrap())
            })
            .collect(),
    };
    for (count, size, fits) in
        [(20_000, 1, true), (20_001, 1, false), (16, 16 << 20, true), (17, 16 << 20, false)]
    {
        let plan = Plan::new(&Manifest::default(), &many(count, size), &world.settings());
        assert_eq!(plan.is_ok(), fits, "{count} files of {size} bytes");
    }
}

#[test]
fn a_refusal_names_the_first_entries() {
    let world = World::new();
    let there = Manifest {
        entries: (0..7)
            .map(|number| (EntryName::File(format!("/x/{number}\x1b")), entry(|_| ()).unwrap()))
            .collect(),
    };
    let refusal = Plan::new(&Manifest::default(), &there, &world.settings()).unwrap_err();
    assert_eq!(refusal.total, 7);
    let told = refusal.to_string();
    assert!(told.contains("file /x/4\\x1b matches no declared pattern; and 2 more"), "{told}");
}
