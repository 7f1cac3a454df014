//! Tests the reversal of the last pull.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rustix::fs::XattrFlags;

use super::fixture::{World, files, link, write};
use super::{Preview, PullError};

fn pull(world: &World) {
    world.swap().unwrap().commit().unwrap();
}

fn undo(world: &World) -> Result<(), PullError> {
    Preview::restoration(world.setup())?.stage()?.swap()?.commit().map(drop)
}

/// A world in which the next pull makes every kind of change.
fn differing() -> World {
    let world = World::new();
    let (own, theirs) = (world.own(), world.theirs());
    write(&own, "replaced", "#node lb-b\nold\n", 0o640);
    write(&theirs, "replaced", "#node lb-a\nnew\n", 0o644);
    write(&own, "sites/removed", "only copy", 0o600);
    write(&theirs, "sites/added", "new", 0o644);
    link(&own, "enabled", "sites/removed");
    link(&theirs, "enabled", "sites/added");
    world
}

#[test]
fn every_kind_of_change_is_reversed_once_and_the_reversed_files_are_saved() {
    let world = differing();
    let before = world.scan(&world.own());
    pull(&world);
    // A pull that only reloads changes nothing, and so does not hide the earlier one.
    pull(&world);

    undo(&world).unwrap();
    assert_eq!(world.scan(&world.own()), before);
    assert_eq!(fs::read_to_string(world.own().join("replaced")).unwrap(), "#node lb-b\nold\n");
    let saved = world.state().join(format!("pull/previous/files{}/sites/added", world.root()));
    assert_eq!(fs::read_to_string(saved).unwrap(), "new");

    assert!(undo(&world).unwrap_err().to_string().contains("already been undone"));
    assert_eq!(world.scan(&world.own()), before);
    world.assert_clean();
}

#[test]
fn a_pull_that_only_added_a_file_is_reversed_instead_of_the_one_with_the_newest_backup() {
    let world = differing();
    assert!(undo(&world).unwrap_err().to_string().contains("no sync has changed"));
    pull(&world);
    let before = world.scan(&world.own());

    write(&world.theirs(), "later", "new", 0o644);
    pull(&world);
    undo(&world).unwrap();
    assert_eq!(world.scan(&world.own()), before);
}

#[test]
fn nothing_is_restored_after_a_later_change_or_from_a_damaged_backup() {
    fn backup(world: &World) -> std::path::PathBuf {
        world.state().join(format!("pull/previous/files{}/replaced", world.root()))
    }
    type Case = (&'static str, fn(&World));
    let cases: [Case; 7] = [
        ("replaced has changed", |it| write(&it.own(), "replaced", "#node x\nnew\n", 0o644)),
        ("replaced has changed", |it| write(&it.own(), "replaced", "#node lb-b\nnew\n", 0o600)),
        ("added has changed", |it| write(&it.own(), "sites/added", "edited", 0o644)),
        ("added has changed", |it| fs::remove_file(it.own().join("sites/added")).unwrap()),
        ("removed has changed", |it| write(&it.own(), "sites/removed", "again", 0o600)),
        ("is missing or has been changed", |it| fs::write(backup(it), "edited").unwrap()),
        ("is missing or has been changed", |it| fs::remove_file(backup(it)).unwrap()),
    ];

    for (reason, change) in cases {
        let world = differing();
        pull(&world);
        change(&world);
        let before = files(&world.own());

        let error = undo(&world).unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!(files(&world.own()), before);
    }
}

#[test]
fn a_file_that_was_written_again_with_the_same_content_is_unchanged() {
    let world = differing();
    pull(&world);
    fs::remove_file(world.own().join("sites/added")).unwrap();
    write(&world.own(), "sites/added", "new", 0o644);

    undo(&world).unwrap();
    assert!(!world.own().join("sites/added").exists());
}

#[test]
fn a_restoration_that_is_rolled_back_can_be_repeated() {
    let world = differing();
    let before = world.scan(&world.own());
    pull(&world);
    let pulled = files(&world.own());

    let swapped = Preview::restoration(world.setup()).unwrap().stage().unwrap().swap().unwrap();
    swapped.rollback().unwrap();
    assert_eq!(files(&world.own()), pulled);

    undo(&world).unwrap();
    assert_eq!(world.scan(&world.own()), before);
}

#[test]
fn a_removed_file_returns_with_its_mode_and_extended_attributes() {
    let world = differing();
    let path = world.own().join("sites/removed");
    rustix::fs::setxattr(&path, "user.origin", b"operator", XattrFlags::empty()).unwrap();
    pull(&world);
    undo(&world).unwrap();

    let mut value = [0; 8];
    rustix::fs::getxattr(&path, "user.origin", &mut value).unwrap();
    assert_eq!(&value, b"operator");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o7777, 0o600);
}
