mod containers;
mod files;
mod parsers;
mod patterns;
mod pools;
mod running;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use crate::reader::Reader;

/// A temporary directory tree. In the files, `ROOT` stands for its path.
struct Tree(tempfile::TempDir);

impl Tree {
    fn new(files: &[(&str, &str)]) -> Self {
        let tree = Self(tempfile::tempdir().unwrap());
        tree.set_mode("", 0o755);

        for (name, text) in files {
            let path = tree.path(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.replace("ROOT", tree.0.path().to_str().unwrap())).unwrap();
        }
        tree
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    fn read_nginx(&self, main: &str) -> Reader {
        let mut reader = Reader::default();
        crate::nginx::directives::read(self.0.path(), &self.path(main), "", &mut reader);
        reader
    }

    fn read_haproxy(&self, main: &str) -> Reader {
        let mut reader = Reader::default();
        let mut parser = crate::haproxy::Parser::new(self.0.path(), [].into());
        parser.text(&self.path(main), &reader.read(&self.path(main)).unwrap(), &mut reader);
        parser.finish(&mut reader);
        reader
    }
}
