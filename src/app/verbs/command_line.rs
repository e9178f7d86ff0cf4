//! What each program does around its verbs: usage errors and help, the runtime, and the exit code.

use crate::help;
use clap::Command;
use clap::error::ErrorKind;
use coracle_kubectl::print::object_format::FormatError;
use coracle_kubectl::print::output;
use coracle_kubectl::{Outcome, error};
use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

/// Answers a `line` that `command` has not parsed, with the help or with the error.
pub fn answer_unparsed(
    error: clap::Error,
    line: Vec<OsString>,
    command: fn() -> Command,
) -> ExitCode {
    let wants_help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    if !wants_help {
        return print_usage(&error);
    }
    let arranged = help::arrange(command());
    print_usage(&arranged.try_get_matches_from(line).err().unwrap_or(error))
}

/// Finishes the output, and prints an error.
pub fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome.and_then(|code| output::finish().map(|()| code)) {
        Ok(code) => code,
        Err(error) => {
            error::print(&error);
            ExitCode::FAILURE
        }
    }
}

/// Prints help or a usage error, and returns the exit code.
pub fn print_usage(error: &clap::Error) -> ExitCode {
    let format_error = error
        .source()
        .and_then(|cause| cause.downcast_ref::<FormatError>());
    if let Some(cause) = format_error {
        eprintln!("error: {cause}");
        return ExitCode::FAILURE;
    }
    // Help goes to standard output, errors to standard error. A closed pipe is ignored.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1))
}

/// Runs a verb on a single-threaded runtime.
pub fn client_verb(verb: impl Future<Output = Outcome>) -> Outcome {
    block_on(Box::pin(verb))
}

fn block_on(verb: futures::future::LocalBoxFuture<'_, Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(verb);
    // Do not wait for a thread that is blocked on standard input.
    runtime.shutdown_background();
    outcome
}
