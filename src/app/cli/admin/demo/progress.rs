//! Prints progress: spinners on a terminal, otherwise a line per change.

use super::print_line;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

/// Name of the line with the request counter.
const COUNTER: &str = "clients";

/// One progress line for each name.
pub struct ProgressLines {
    terminal: bool,
    all: MultiProgress,
    bars: BTreeMap<String, ProgressBar>,
    states: BTreeMap<String, String>,
}

impl ProgressLines {
    pub fn new() -> ProgressLines {
        ProgressLines {
            terminal: std::io::stdout().is_terminal() && std::io::stderr().is_terminal(),
            all: MultiProgress::new(),
            bars: BTreeMap::new(),
            states: BTreeMap::new(),
        }
    }

    pub fn show(&mut self, name: &str, state: &str, settled: bool) {
        if self.states.get(name).is_some_and(|before| before == state) {
            return;
        }
        self.states.insert(name.to_owned(), state.to_owned());
        if !self.terminal {
            print_line(&format!("  {name:<22} {state}"));
            return;
        }
        self.draw(name, state, settled);
    }

    /// Updates the request counter, which changes many times a second: only on a terminal, and removed at the end.
    pub fn count(&mut self, state: &str) {
        if self.terminal {
            self.draw(COUNTER, state, false);
        }
    }

    fn draw(&mut self, name: &str, state: &str, settled: bool) {
        let bar = self.bars.entry(name.to_owned()).or_insert_with(|| {
            let bar = self.all.add(ProgressBar::new_spinner());
            if let Ok(style) = ProgressStyle::with_template("  {spinner} {prefix:22} {msg}") {
                bar.set_style(style);
            }
            bar.set_prefix(name.to_owned());
            bar.enable_steady_tick(Duration::from_millis(100));
            bar
        });
        if settled {
            bar.finish_with_message(state.to_owned());
        } else {
            bar.set_message(state.to_owned());
        }
    }
}

/// Leaves unfinished lines as they are.
impl Drop for ProgressLines {
    fn drop(&mut self) {
        for bar in self.bars.values() {
            bar.disable_steady_tick();
            if bar.prefix() == COUNTER {
                bar.finish_and_clear();
            } else {
                bar.abandon();
            }
        }
        // The last line has no newline yet.
        if !self.bars.is_empty() {
            let _ = writeln!(std::io::stderr());
        }
    }
}
