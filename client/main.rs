//! The client: the verbs that talk to a cluster, without a node.

fn main() -> std::process::ExitCode {
    coracle_verbs::client::main()
}
