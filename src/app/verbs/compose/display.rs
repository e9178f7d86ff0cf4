//! The flags that say how a command shows its progress.

use crate::operation;
use clap::ValueEnum;
use std::io::IsTerminal;

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct DisplayArgs {
    /// Whether to print colours and progress bars.
    #[arg(long, value_name = "WHEN", default_value = "auto")]
    ansi: Ansi,
    /// The same as `--ansi never`.
    #[arg(long, hide = true)]
    no_ansi: bool,
    /// With `plain`, print no progress bars. With `quiet`, print no progress and no summaries.
    #[arg(long, value_name = "MODE", default_value = "auto", value_parser = parse_progress)]
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Ansi {
    Never,
    Always,
    Auto,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Auto,
    Plain,
    Quiet,
}

fn parse_progress(text: &str) -> Result<Progress, &'static str> {
    match text {
        "auto" | "tty" => Ok(Progress::Auto),
        "plain" => Ok(Progress::Plain),
        "quiet" | "none" => Ok(Progress::Quiet),
        _ => Err(
            "use auto, tty, plain or quiet; `coracle compose ps --format json` prints the result for scripts",
        ),
    }
}

impl DisplayArgs {
    pub fn apply(self) {
        if self.progress == Progress::Quiet {
            operation::set_quiet();
        }
    }

    fn forbids_ansi(self) -> bool {
        self.no_ansi || self.ansi == Ansi::Never
    }

    pub fn has_colors(self) -> bool {
        !self.forbids_ansi() && (self.ansi == Ansi::Always || std::io::stdout().is_terminal())
    }

    /// On a terminal, a pull shows its progress as bars.
    pub fn shows_pulls(self) -> bool {
        let forbids_bars = self.forbids_ansi() || self.progress == Progress::Plain;
        !(operation::is_quiet() || forbids_bars && std::io::stderr().is_terminal())
    }
}
