//! The names of a hub's Site objects.

pub const GROUP: &str = "coracle.dev";
pub const PLURAL: &str = "sites";

/// If it is the Site's UID, the revoked Site may be deleted. Changing it needs the verb `approve`.
/// - On: Site
/// - Set by: `site rm --force`
/// - Section: Names that Coracle sets
///
/// The value is the UID, so that a copy of the object is protected again.
pub const FORGET_ANNOTATION: &str = "coracle.dev/site-forget";
