//! The Secrets of the browsers that stay signed in to the console.

/// The token of a device that stays signed in to the console is bound to this Secret.
/// - On: Secret in `kube-system` (type)
/// - Set by: `coracle console --device`; editor
/// - Section: Names that Coracle sets
pub const SECRET_TYPE: &str = "coracle.dev/console-device";
/// The Secret's name is this and the device's.
pub const PREFIX: &str = "console-device-";
