//! `coracle doctor --verify`: reads all of the node's data now.

use super::{Check, Level};
use crate::admin::up::node_args;
use coracle_kubectl::Outcome;
use coracle_node::data_dir::scrub::{self, Event};
use indicatif::{ProgressBar, ProgressStyle};
use std::cell::Cell;
use std::path::Path;
use std::process::ExitCode;

const SUBJECT: &str = "data";

/// Fails if there is damage that is not repaired yet.
pub fn run(data_dir: &Path) -> Outcome {
    let profile = node_args::profile(None)?;
    // It is drawn only on a terminal.
    let bar = ProgressBar::new(0).with_style(
        ProgressStyle::with_template("verifying [{bar:30}] {bytes}/{total_bytes}")?
            .progress_chars("=> "),
    );
    let worst = Cell::new(Level::Ok);
    let print = |level: Level, finding: String| {
        worst.set(worst.get().max(level));
        bar.suspend(|| println!("{}", Check::new(level, SUBJECT, finding, "").line()));
    };
    let verified = scrub::verify(data_dir, &profile.store, &|event| match event {
        Event::Progress { done, total } => {
            bar.set_length(total);
            bar.set_position(done);
        }
        Event::Repaired(finding) => print(Level::Warn, finding),
        Event::Damaged(finding) => print(Level::Fail, finding),
        Event::Done => {}
    });
    bar.finish_and_clear();
    verified?;
    if worst.get() == Level::Ok {
        print(
            Level::Ok,
            format!(
                "keys, settings, images and store in {} are intact",
                data_dir.display()
            ),
        );
    }
    Ok(if worst.get() == Level::Fail {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
