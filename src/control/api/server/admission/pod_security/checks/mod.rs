//! The Pod Security Standards as a table of checks.
//! <https://kubernetes.io/docs/concepts/security/pod-security-standards/>

mod checked_pod;
mod compose;
mod host;
mod privileges;
mod profiles;
mod volumes;

use super::policy::{LATEST, Level, LevelVersion};
use checked_pod::{CheckedPod, Violation};
use serde_json::Value;
use std::ops::RangeInclusive;

type Check = fn(&CheckedPod<'_>) -> Option<Violation>;

const BASELINE: &[Level] = &[Level::Baseline];
const RESTRICTED: &[Level] = &[Level::Restricted];
const BOTH: &[Level] = &[Level::Baseline, Level::Restricted];

/// The checks in the order of upstream's messages, with their levels and minor versions.
///
/// `restricted` includes `baseline`, but has stricter checks in place of some.
const CHECKS: &[(Check, &[Level], RangeInclusive<u64>)] = &[
    (profiles::app_armor, BOTH, 0..=LATEST),
    (privileges::default_capabilities, BASELINE, 0..=LATEST),
    (privileges::default_capabilities, RESTRICTED, 0..=21),
    (host::namespaces, BOTH, 0..=LATEST),
    (volumes::host_paths, BASELINE, 0..=LATEST),
    (host::ports, BOTH, 0..=LATEST),
    (host::probes_and_hooks, BOTH, 34..=LATEST),
    (privileges::privileged, BOTH, 0..=LATEST),
    (privileges::proc_mount_of_host_users, BASELINE, 0..=LATEST),
    (privileges::proc_mount, RESTRICTED, 0..=34),
    (profiles::se_linux, BOTH, 0..=LATEST),
    (profiles::seccomp_annotations, BOTH, 0..=18),
    (profiles::seccomp, BASELINE, 19..=LATEST),
    (privileges::sysctls, BOTH, 0..=LATEST),
    (host::windows_processes, BOTH, 0..=LATEST),
    (privileges::escalation, RESTRICTED, 8..=LATEST),
    (privileges::no_capabilities, RESTRICTED, 22..=LATEST),
    (privileges::proc_mount, RESTRICTED, 35..=LATEST),
    (volumes::types, RESTRICTED, 0..=LATEST),
    (privileges::non_root, RESTRICTED, 0..=LATEST),
    (privileges::user, RESTRICTED, 23..=LATEST),
    (profiles::required_seccomp, RESTRICTED, 19..=LATEST),
    (compose::devices, BOTH, 0..=LATEST),
    (compose::ulimits, BOTH, 0..=LATEST),
    (compose::oom_score, BOTH, 0..=LATEST),
    (compose::privileged_hooks, BOTH, 0..=LATEST),
    (compose::user, RESTRICTED, 0..=LATEST),
];

/// The rules that a pod or pod template violates, at least one.
pub struct Violations(Vec<Violation>);

impl Violations {
    /// Checks a pod or pod template; `None` if it is allowed.
    pub fn find(pod: &Value, standard: LevelVersion) -> Option<Violations> {
        let pod = CheckedPod {
            object: pod,
            minor: standard.minor,
        };
        let found: Vec<Violation> = CHECKS
            .iter()
            .filter(|(_, levels, versions)| {
                levels.contains(&standard.level) && versions.contains(&standard.minor)
            })
            .filter_map(|(check, _, _)| check(&pod))
            .collect();
        (!found.is_empty()).then_some(Violations(found))
    }

    /// `host namespaces, privileged`
    pub fn reasons(&self) -> String {
        let reasons: Vec<&str> = self.0.iter().map(|found| found.reason).collect();
        reasons.join(", ")
    }

    /// `host namespaces (hostNetwork=true), privileged (container "a" must not …)`
    pub fn details(&self) -> String {
        let details = self.0.iter();
        let details = details.map(|found| format!("{} ({})", found.reason, found.detail));
        details.collect::<Vec<String>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A pod that violates every rule.
    fn worst_pod() -> Value {
        json!({
            "metadata": {"annotations": {"seccomp.security.alpha.kubernetes.io/pod": "unconfined"}},
            "spec": {
                "hostNetwork": true,
                "securityContext": {
                    "runAsUser": 0,
                    "appArmorProfile": {"type": "Unconfined"},
                    "seccompProfile": {"type": "Unconfined"},
                    "seLinuxOptions": {"user": "root"},
                    "sysctls": [{"name": "kernel.msgmax", "value": "1"}],
                    "windowsOptions": {"hostProcess": true},
                },
                "containers": [{
                    "name": "a",
                    "ports": [{"hostPort": 80}],
                    "livenessProbe": {"httpGet": {"host": "example.com"}},
                    "securityContext": {"privileged": true, "procMount": "Unmasked", "capabilities": {"add": ["BPF"]}},
                }],
                "volumes": [{"name": "v", "hostPath": {"path": "/"}}],
            },
        })
    }

    #[test]
    fn levels_and_versions_select_checks() {
        const BASELINE_REASONS: &str = "forbidden AppArmor profile, non-default capabilities, host namespaces, hostPath volumes, hostPort, privileged, procMount, seLinuxOptions, seccompProfile, forbidden sysctls, hostProcess";
        let cases = [
            (Level::Privileged, LATEST, ""),
            (Level::Baseline, 0, BASELINE_REASONS),
            (Level::Baseline, 33, BASELINE_REASONS),
            (
                Level::Baseline,
                LATEST,
                "forbidden AppArmor profile, non-default capabilities, host namespaces, hostPath volumes, hostPort, probe or lifecycle host, privileged, procMount, seLinuxOptions, seccompProfile, forbidden sysctls, hostProcess",
            ),
            (
                Level::Restricted,
                7,
                "forbidden AppArmor profile, non-default capabilities, host namespaces, hostPort, privileged, procMount, seLinuxOptions, seccompProfile, forbidden sysctls, hostProcess, restricted volume types, runAsNonRoot != true",
            ),
            (
                Level::Restricted,
                21,
                "forbidden AppArmor profile, non-default capabilities, host namespaces, hostPort, privileged, procMount, seLinuxOptions, forbidden sysctls, hostProcess, allowPrivilegeEscalation != false, restricted volume types, runAsNonRoot != true, seccompProfile",
            ),
            (
                Level::Restricted,
                34,
                "forbidden AppArmor profile, host namespaces, hostPort, probe or lifecycle host, privileged, procMount, seLinuxOptions, forbidden sysctls, hostProcess, allowPrivilegeEscalation != false, unrestricted capabilities, restricted volume types, runAsNonRoot != true, runAsUser=0, seccompProfile",
            ),
            (
                Level::Restricted,
                LATEST,
                "forbidden AppArmor profile, host namespaces, hostPort, probe or lifecycle host, privileged, seLinuxOptions, forbidden sysctls, hostProcess, allowPrivilegeEscalation != false, unrestricted capabilities, procMount, restricted volume types, runAsNonRoot != true, runAsUser=0, seccompProfile",
            ),
        ];
        for (level, minor, expected) in cases {
            let standard = LevelVersion { level, minor };
            let found = Violations::find(&worst_pod(), standard);
            let reasons = found.map_or_default(|found| found.reasons());
            assert_eq!(reasons, expected, "{standard}");
        }
    }

    #[test]
    fn windows_pods_need_no_linux_settings() {
        let pod = json!({"spec": {
            "os": {"name": "windows"},
            "securityContext": {"runAsNonRoot": true},
            "containers": [{"name": "a"}],
        }});
        let find = |minor| {
            let level = Level::Restricted;
            Violations::find(&pod, LevelVersion { level, minor }).map(|found| found.reasons())
        };
        assert_eq!(
            find(24).as_deref(),
            Some("allowPrivilegeEscalation != false, unrestricted capabilities, seccompProfile")
        );
        assert_eq!(find(25), None);
    }
}
