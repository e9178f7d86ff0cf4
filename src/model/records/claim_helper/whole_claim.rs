//! The steps that import or export a whole claim.

/// The helper's step for the pod's main process. After each step come the claim's directory and the transfer's ID.
pub const HOLD: &str = "hold-claim";
/// Reads the archive from standard input; its last argument says whether to replace files. It prints where those are kept.
pub const RECEIVE_CLAIM: &str = "import-claim";
/// Writes an archive to standard output.
pub const SEND_CLAIM: &str = "export-claim";
/// Succeeds when the claim has either all of its old files or all of the new ones.
pub const SETTLE: &str = "settle-claim";
