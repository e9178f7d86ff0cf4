//! Decides whose flags count for a cluster when its servers have different ones: those that were changed last.

use std::collections::BTreeMap;

/// Records a server's options, or their removal. Unchanged options do not become `current` again, so servers do not
/// fight. When no server has the current ones any more, those of another server take their place.
pub fn record<T: Clone + PartialEq>(
    current: &mut Option<T>,
    servers: &mut BTreeMap<String, T>,
    server: &str,
    options: Option<&T>,
) {
    if let Some(options) = options {
        if servers.insert(server.to_owned(), options.clone()).as_ref() != Some(options) {
            *current = Some(options.clone());
        }
        return;
    }

    servers.remove(server);
    if !servers.values().any(|kept| Some(kept) == current.as_ref()) {
        *current = servers.values().next().cloned();
    }
}
