//! The steps for one path in a Compose project's claim.

/// The helper's step for the pod's main process; after it comes the claim's directory.
pub const WAIT: &str = "wait-for-import";
/// The step that reads the archive from standard input; after it come the claim's directory, the path in it, and whether
/// to replace data. It prints where replaced data is kept.
pub const RECEIVE: &str = "import";
/// The step that writes an archive to standard output; after it come the claim's directory and the path in it. It writes
/// nothing if the path has no data.
pub const SEND: &str = "export";
/// The claim's directory for replaced data.
pub const REPLACED: &str = "replaced";
