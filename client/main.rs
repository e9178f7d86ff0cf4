//! The client: the verbs that talk to a cluster, without a node.

use std::process::ExitCode;

/// What the main thread has on Linux and macOS. On Windows it has 1 MiB, too little for deeply nested manifests.
const STACK_BYTES: usize = 8 << 20;

fn main() -> std::io::Result<ExitCode> {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let ended = thread.spawn(coracle_verbs::client::main)?.join();
    Ok(ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}
