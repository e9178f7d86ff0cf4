//! The question that every safeguard asks before a command does harm.

use std::io::{BufRead, IsTerminal, Read, Write, stderr, stdin};

/// Asks on a terminal, and refuses in a script. `warning` is whole sentences, and `option` answers the question beforehand.
pub fn ask(warning: &str, option: &str) -> Result<(), anyhow::Error> {
    // With its output in a file, nobody would see the question.
    let is_terminal = stdin().is_terminal() && stderr().is_terminal();
    anyhow::ensure!(is_terminal, "{warning} Confirm with {option}");

    eprint!("{warning} Continue? [y/N] ");
    stderr().flush()?;

    let mut answer = String::new();
    stdin().lock().take(16).read_line(&mut answer)?;
    anyhow::ensure!(
        matches!(answer.trim(), "y" | "Y" | "yes"),
        "nothing was changed"
    );
    Ok(())
}
