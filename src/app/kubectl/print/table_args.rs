//! Flags of verbs that print their own tables instead of the server's.

use clap::ValueEnum;

#[derive(Debug, clap::Args)]
pub struct TableArgs {
    /// Output format: json [default: a table].
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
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
        self.output == Some(Format::Json)
    }

    pub fn has_headers(&self) -> bool {
        !self.no_headers
    }
}
