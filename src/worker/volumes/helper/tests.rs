//! The real e2fsprogs on image files.

use super::check::{Checker, Unreadable, has_read_errors};
use super::e2fsprogs::{require, run};
use super::layout::{format, prepare};
use super::superblock::Superblock;
use std::fs::{self, File};

const MIB: u64 = 1 << 20;

struct Image {
    directory: tempfile::TempDir,
    path: String,
    file: File,
}

impl Image {
    fn new(bytes: u64) -> Image {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data").display().to_string();
        let file = File::create_new(&path).unwrap();
        file.set_len(2048 * MIB).unwrap();
        format(&path, bytes).unwrap();

        let image = Image {
            directory,
            path,
            file,
        };
        image.debug("rmdir lost+found");
        image.debug("mkdir kept");
        image
    }

    fn debug(&self, request: &str) -> String {
        let finished = run("debugfs", &["-w", "-R", request, &self.path]);
        finished.unwrap().output
    }

    /// Returns the notes about repairs.
    fn prepare(&self, bytes: u64) -> String {
        let repairs = self.directory.path().join("repairs");
        let checker = Checker {
            path: &self.path,
            device: &self.file,
            repairs: &repairs,
            unreadable: Unreadable::Refuse,
        };
        prepare(&checker, bytes).unwrap();
        require("e2fsck", &["-fn", &self.path]).unwrap();
        fs::read_to_string(repairs).unwrap_or_default()
    }

    fn superblock(&self) -> Superblock {
        Superblock::read(&self.file).unwrap()
    }

    fn layout(&self) -> Vec<String> {
        let names = [
            "Filesystem features",
            "Inode count",
            "Block count",
            "Total journal size",
            "Maximum mount count",
        ];
        let output = run("dumpe2fs", &["-h", &self.path]).unwrap().output;
        let lines = output.lines().map(str::to_owned);
        lines
            .filter(|line| names.iter().any(|name| line.starts_with(name)))
            .collect()
    }
}

#[test]
#[ignore = "needs mke2fs"]
fn a_grown_file_system_has_the_layout_of_a_new_one() {
    let grown = Image::new(16 * MIB);
    assert_eq!(grown.prepare(1024 * MIB), "");
    assert_eq!(grown.layout(), Image::new(1024 * MIB).layout());
    assert!(grown.debug("ls").contains("kept"));
}

#[test]
#[ignore = "needs mke2fs"]
fn growth_is_tried_exactly_when_it_adds_blocks() {
    for (from, to) in [
        (32, 33),
        (128, 130),
        (128, 131),
        (256, 258),
        (256, 259),
        (384, 386),
        (384, 387),
    ] {
        let image = Image::new(from * MIB);
        let before = image.superblock();
        require("resize2fs", &["-f", &image.path, &format!("{to}M")]).unwrap();

        let after = image.superblock();
        assert_eq!(
            before.can_grow_to(to * MIB),
            after.blocks > before.blocks,
            "{from} to {to}"
        );
        assert!(!after.can_grow_to(to * MIB));
    }
}

#[test]
#[ignore = "needs mke2fs"]
fn an_interrupted_change_is_completed() {
    let image = Image::new(128 * MIB);
    let layout = image.layout();
    require("tune2fs", &["-c1", "-C1", "-O^has_journal", &image.path]).unwrap();
    image.prepare(128 * MIB);
    assert_eq!(image.layout(), layout);
}

#[test]
#[ignore = "needs mke2fs"]
fn repairs_are_noted() {
    let image = Image::new(16 * MIB);
    assert_eq!(image.prepare(16 * MIB), "");

    // The first repair is a safe one, and the second is not.
    image.debug("mkdir kept/inner");
    image.debug("clri kept");
    image.debug("ssv state 2");
    let notes = image.prepare(16 * MIB);
    assert!(
        notes.contains("marked as damaged") && notes.contains("Entry 'kept'"),
        "{notes}"
    );
    assert!(notes.contains("Connect to /lost+found"), "{notes}");
    assert_eq!(image.superblock().errors, 0);
}

#[test]
#[ignore = "needs mke2fs"]
fn read_errors_are_recognised() {
    let image = Image::new(16 * MIB);
    let output = || run("e2fsck", &["-fn", &image.path]).unwrap().output;
    assert!(!has_read_errors(&output()));

    image.file.set_len(8192).unwrap();
    assert!(has_read_errors(&output()), "{}", output());
}
