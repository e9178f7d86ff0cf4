//! Holds the options of Compose services to the rules for their equivalents in a security context.

use super::checked_pod::{CheckedPod, Violation, named};
use crate::kinds::compose;
use coracle_records::compose::{ContainerOptions, POD_OPTIONS, ULIMITS, may_be_root};

/// Validation refuses an annotation that cannot be parsed.
fn forbid(
    pod: &CheckedPod<'_>,
    reason: &'static str,
    action: &str,
    violates: impl Fn(&ContainerOptions) -> bool,
) -> Option<Violation> {
    let options = compose::options(pod.object)?.ok()?;
    let violating = options
        .containers
        .iter()
        .filter(|(_, options)| violates(options));
    let names: Vec<&str> = violating.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| Violation {
        reason,
        detail: format!(
            "{} must not {action} in {POD_OPTIONS}",
            named("container", &names)
        ),
    })
}

/// Otherwise only a privileged container can open a device of its own choice.
pub fn devices(pod: &CheckedPod<'_>) -> Option<Violation> {
    forbid(pod, "host devices", "set devices", |options| {
        !options.devices.is_empty()
    })
}

/// Otherwise a container needs `SYS_RESOURCE` to raise a hard limit.
pub fn ulimits(pod: &CheckedPod<'_>) -> Option<Violation> {
    forbid(pod, "raised ulimits", "raise a hard limit", |options| {
        ULIMITS.iter().any(|(name, usual)| {
            options
                .ulimits
                .get(*name)
                .is_some_and(|limit| limit.hard.cast_unsigned() > *usual)
        })
    })
}

/// It would make the kernel end the host's programs and other pods first.
pub fn oom_score(pod: &CheckedPod<'_>) -> Option<Violation> {
    forbid(pod, "OOM score", "set a negative oomScoreAdj", |options| {
        options.oom_score_adj.is_some_and(|score| score < 0)
    })
}

pub fn privileged_hooks(pod: &CheckedPod<'_>) -> Option<Violation> {
    forbid(pod, "privileged hooks", "set isPrivileged", |options| {
        options.hooks().any(|hook| hook.is_privileged)
    })
}

pub fn user(pod: &CheckedPod<'_>) -> Option<Violation> {
    if pod.is_exempt_by_user_namespace() {
        return None;
    }
    forbid(
        pod,
        "user may be root",
        "set user to a name or 0",
        |options| {
            let of_hooks = options.hooks().filter_map(|hook| hook.user.as_deref());
            of_hooks.chain(options.user.as_deref()).any(may_be_root)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_hook_has_no_more_rights_than_a_container() {
        for (hook, expected) in [
            (json!({"user": "1000"}), None),
            (json!({"user": "root"}), Some("user may be root")),
            (json!({"isPrivileged": true}), Some("privileged hooks")),
        ] {
            let options = json!({"containers": {"a": {"preStop": [hook]}}});
            let object = json!({"metadata": {"annotations": {POD_OPTIONS: options.to_string()}}});
            let pod = CheckedPod {
                object: &object,
                minor: 35,
            };
            let found = privileged_hooks(&pod).or_else(|| user(&pod));
            assert_eq!(found.map(|found| found.reason), expected, "{hook}");
        }
    }
}
