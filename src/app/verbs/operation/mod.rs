//! `coracle operation`, and what each verb does with an order: shows the server's preview, asks, and watches the leader's work.

mod order;
mod requests;
mod watch;

pub use order::{carry_out, preview};
pub use requests::{cancel_all, dismiss, known};
pub use watch::{explained, is_quiet, outcome, report, set_quiet, watch};

use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_orders::{Operation, State};
use http::Method;
use requests::{call, forget, list, path};
use serde_json::json;
use std::process::ExitCode;
use watch::{Watcher, ending, state_name};

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the operations that run, or that have ended after their command or page had gone.
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Watch an operation until it ends. This ends the report of its failure.
    Follow { id: String },
    /// Cancel an operation, or forget one that has ended. What it has done stays.
    Cancel { id: String },
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let session = client.connect()?.with_retries(None);
    let client = &session.client;
    match verb {
        Verb::Ls(output) => print_list(&list(client).await?, output),
        Verb::Follow { id } => {
            let operation = call(client, Method::GET, &path(&id), None).await?;
            let ended = Watcher::new(client).until_end(operation).await?;
            // The command that has ordered it may still have to learn of its success.
            if ended.state != State::Done {
                forget(client, &id).await;
            }
            outcome(&session, ended).await?;
        }
        Verb::Cancel { id } => {
            let operation = call(client, Method::DELETE, &path(&id), None).await?;
            println!(
                "{}",
                ending(&Watcher::new(client).until_end(operation).await?)
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_list(operations: &[Operation], output: OutputArgs) {
    if output.is_json() {
        print_json(&json!(operations));
        return;
    }
    if operations.is_empty() {
        eprintln!("No operation is open.");
        return;
    }

    let mut rows = vec![
        ["ID", "OPERATION", "STATE", "USER"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for Operation {
        id,
        title,
        state,
        user,
        ..
    } in operations
    {
        rows.push(vec![
            id.clone(),
            title.clone(),
            state_name(*state),
            user.clone(),
        ]);
    }
    print!("{}", table::render(&rows, &mut Vec::new()));
}
