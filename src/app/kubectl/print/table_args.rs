//! Flags of verbs that print their own tables instead of the server's.

use clap::ValueEnum;

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct OutputArgs {
    /// Output format: json [default: text].
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl OutputArgs {
    pub fn is_json(self) -> bool {
        self.output == Some(Format::Json)
    }
}

/// Prints the answer to `-o json`.
pub fn print_json(value: &serde_json::Value) {
    super::output::write(format_args!("{value:#}\n"));
}

#[derive(Debug, clap::Args)]
pub struct TableArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Omit the header line.
    #[arg(long)]
    no_headers: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
}

impl TableArgs {
    pub fn is_json(&self) -> bool {
        self.output.is_json()
    }

    pub fn has_headers(&self) -> bool {
        !self.no_headers
    }
}
