//! Emulated SD cards: ext4 on a loop device whose flushes take a fixed time.

use crate::common::run;
use nix::mount::{MntFlags, umount2};
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

const BYTES: u64 = 2 << 30;
const SLOW_FLUSH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/slow_flush.py");

pub struct Card(tempfile::TempDir);

impl Card {
    pub fn mount(flush_ms: u32) -> Card {
        let card = Card(tempfile::tempdir().unwrap());
        let image = card.image();
        File::create(&image).unwrap().set_len(BYTES).unwrap();
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4")
            .args(["-q", "-E", eager])
            .arg(&image))
        .must();

        // Its server stays in the background, so its output cannot be collected.
        let served = Command::new(SLOW_FLUSH)
            .args([&image, &image])
            .arg(flush_ms.to_string())
            .status();
        assert!(served.unwrap().success(), "cannot slow down the card");

        run(Command::new("mount")
            .args(["--mkdir", "-o", "loop,noatime"])
            .args([image, card.mount_point()]))
        .must();
        card
    }

    pub fn mount_point(&self) -> PathBuf {
        self.0.path().join("disk")
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("image")
    }
}

impl Drop for Card {
    fn drop(&mut self) {
        for path in [self.mount_point(), self.image()] {
            let _ = umount2(&path, MntFlags::MNT_DETACH);
        }
    }
}
