//! Shows the progress of an image pull or import, as bars or lines.

use super::size;
use coracle_applications::node_images::read_progress;
use coracle_client::Lines;
use coracle_oci::{Image, Progress};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::collections::HashMap;
use std::io::IsTerminal;

/// Shows progress until the image is complete. Fails if the answer ends before that.
pub async fn follow(lines: Lines) -> Result<Vec<Image>, anyhow::Error> {
    let mut bars = Bars::new();
    let mut images = Vec::new();
    let show = |progress| {
        if let Progress::Done { image } = &progress {
            images.push(Image::clone(image));
        }
        bars.show(progress);
    };
    read_progress(lines, show).await?;
    Ok(images)
}

/// A bar per layer on a terminal, otherwise a line per step.
struct Bars {
    all: MultiProgress,
    layers: HashMap<String, ProgressBar>,
    terminal: bool,
}

/// Limit on the number of bars; images have at most 127 layers.
const BARS_MAX: usize = 128;

impl Bars {
    fn new() -> Bars {
        let terminal = std::io::stderr().is_terminal();
        let all = MultiProgress::new();
        if !terminal {
            all.set_draw_target(ProgressDrawTarget::hidden());
        }
        Bars {
            all,
            layers: HashMap::new(),
            terminal,
        }
    }

    fn show(&mut self, progress: Progress) {
        match progress {
            Progress::Resolving { reference } => {
                if !self.terminal {
                    eprintln!("{reference}: resolving");
                }
            }
            Progress::Layer {
                digest,
                done_bytes,
                total_bytes,
            } => self.layer(&digest, done_bytes, total_bytes),
            Progress::Present { digest } => {
                if self.terminal {
                    let bar = self.bar(&digest, 0);
                    bar.finish_with_message(format!("{} already here", short(&digest)));
                } else {
                    eprintln!("{}: already here", short(&digest));
                }
            }
            Progress::Done { image } => {
                let _ = self.all.clear();
                for name in image.tags.iter().chain(&image.digests).take(1) {
                    println!("{name}");
                }
            }
        }
    }

    fn layer(&mut self, digest: &str, done_bytes: u64, total_bytes: u64) {
        let complete = total_bytes > 0 && done_bytes >= total_bytes;
        if !self.terminal {
            let new = !self.layers.contains_key(digest) && self.layers.len() < BARS_MAX;
            if new {
                self.layers.insert(digest.to_owned(), ProgressBar::hidden());
                eprintln!("{}: fetching {}", short(digest), size(total_bytes));
            }
            return;
        }
        let bar = self.bar(digest, total_bytes);
        bar.set_position(done_bytes);
        if complete {
            bar.finish_with_message(format!("{} complete", short(digest)));
        }
    }

    fn bar(&mut self, digest: &str, total_bytes: u64) -> ProgressBar {
        if let Some(bar) = self.layers.get(digest) {
            if total_bytes > 0 {
                bar.set_length(total_bytes);
            }
            return bar.clone();
        }
        if self.layers.len() >= BARS_MAX {
            return ProgressBar::hidden();
        }
        let (bar, template) = if total_bytes > 0 {
            let template = "{msg:28} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}";
            (ProgressBar::new(total_bytes), template)
        } else {
            (ProgressBar::new_spinner(), "{msg:28} {spinner} {bytes}")
        };
        let bar = self.all.add(bar).with_message(short(digest));
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        self.layers.insert(digest.to_owned(), bar.clone());
        bar
    }
}

fn short(digest: &str) -> String {
    digest
        .strip_prefix("sha256:")
        .unwrap_or(digest)
        .chars()
        .take(12)
        .collect()
}
