//! Converts the options of a Compose service to parts of a container's specification.

use super::{ConfigError, NodeInfo};
use coracle_image::HealthCheck;
use coracle_oci::ImageConfig;
use coracle_records::compose::{
    ContainerOptions, Device, HealthCheckTiming, Hook, POD_OPTIONS, PodOptions, WORD_PREFIX,
};
use coracle_records::compose_control::START_INTERVALS;
use coracle_runtime::{ContainerSpec, MappedDevice, Resources, Rlimit};
use k8s_openapi::api::core::v1::{Container, EnvVar, ExecAction, Pod, Probe};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

/// Docker's default for both the interval and the timeout of a health check.
const HEALTH_CHECK_TIME: Duration = Duration::from_secs(30);
/// Docker's default.
const START_INTERVAL: Duration = Duration::from_secs(5);

/// The words of commands that come from a Secret, by the names of their variables.
pub type SecretWords = BTreeMap<String, String>;

pub fn is_service(pod: &Pod) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(POD_OPTIONS))
}

/// The default for an ordinary pod.
pub fn pod_options(pod: &Pod) -> Result<PodOptions, ConfigError> {
    let options = PodOptions::of(&pod.metadata)
        .map_err(|error| ConfigError(format!("invalid annotation {POD_OPTIONS}: {error}")))?;
    Ok(options.unwrap_or_default())
}

/// `None`: the container is no Compose service.
pub fn options(pod: &Pod, container: &str) -> Result<Option<ContainerOptions>, ConfigError> {
    Ok(pod_options(pod)?.containers.remove(container))
}

pub fn check_ipv6(options: &PodOptions, node: &NodeInfo) -> Result<(), ConfigError> {
    if options.needs_ipv6 && node.cluster_cidr6.is_none() {
        return Err(ConfigError(
            "its network has `enable_ipv6`, but the cluster gives pods no IPv6 addresses; remove that key".to_owned(),
        ));
    }
    Ok(())
}

/// Takes them out of the environment, where Docker does not have them.
pub fn take_secret_words(environment: &mut Vec<String>) -> SecretWords {
    let taken = environment.extract_if(.., |entry| entry.starts_with(WORD_PREFIX));
    taken
        .filter_map(|entry| {
            let (name, word) = entry.split_once('=')?;
            Some((name.to_owned(), word.to_owned()))
        })
        .collect()
}

/// The container as its probes and hooks run. Probes replace only literal variables, and hooks replace none.
pub fn with_secret_words<'a>(container: &'a Container, words: &SecretWords) -> Cow<'a, Container> {
    if words.is_empty() {
        return Cow::Borrowed(container);
    }

    let mut container = container.clone();
    let variables = words.iter().map(|(name, word)| EnvVar {
        name: name.clone(),
        value: Some(word.clone()),
        value_from: None,
    });
    container.env.get_or_insert_default().extend(variables);

    let hooks = container.lifecycle.iter_mut();
    let hooks = hooks.flat_map(|both| both.post_start.iter_mut().chain(&mut both.pre_stop));
    let commands = hooks.filter_map(|hook| hook.exec.as_mut()?.command.as_mut());
    insert_words(commands.flatten(), words);
    Cow::Owned(container)
}

/// The hook as it runs.
pub fn hook_with_secret_words(mut hook: Hook, words: &SecretWords) -> Hook {
    insert_words(hook.command.iter_mut().chain(&mut hook.environment), words);
    hook
}

fn insert_words<'a>(texts: impl Iterator<Item = &'a mut String>, words: &SecretWords) {
    for written in texts {
        let name = written
            .strip_prefix("$(")
            .and_then(|rest| rest.strip_suffix(')'));
        if let Some(word) = name.and_then(|name| words.get(name)) {
            written.clone_from(word);
        }
    }
}

/// The user replaces that of the image, so `runAsUser` still overrides it and `runAsNonRoot` still checks it.
pub fn image_config<'a>(
    image: &'a ImageConfig,
    options: &ContainerOptions,
) -> Cow<'a, ImageConfig> {
    let mut image = Cow::Borrowed(image);
    if let Some(user) = &options.user {
        image.to_mut().user.clone_from(user);
    }
    if options.clears_entrypoint {
        image.to_mut().entrypoint.clear();
    }
    image
}

/// Adds the groups, limits and devices.
pub fn extend_spec(
    spec: &mut ContainerSpec,
    pod: &Pod,
    options: &ContainerOptions,
) -> Result<(), ConfigError> {
    spec.groups.clone_from(&options.groups);
    spec.rlimits.extend(rlimits(options));
    spec.device_edits.nodes.extend(devices(pod, options)?);
    extend_resources(&mut spec.resources, options);
    if options.keeps_no_log {
        spec.log_files_max = 0;
    }
    Ok(())
}

pub fn extend_resources(resources: &mut Resources, options: &ContainerOptions) {
    resources.pids_max = options.pids_max.map(i64::from);
    resources.oom_score_adj = options.oom_score_adj.unwrap_or(resources.oom_score_adj);
}

pub fn rlimits(options: &ContainerOptions) -> impl Iterator<Item = Rlimit> {
    options.ulimits.iter().map(|(name, limit)| Rlimit {
        resource: format!("RLIMIT_{}", name.to_ascii_uppercase()),
        soft: limit.soft.cast_unsigned(),
        hard: limit.hard.cast_unsigned(),
    })
}

pub fn devices(pod: &Pod, options: &ContainerOptions) -> Result<Vec<MappedDevice>, ConfigError> {
    let devices = options.devices.iter();
    devices.map(|device| mapped_device(pod, device)).collect()
}

fn mapped_device(pod: &Pod, device: &Device) -> Result<MappedDevice, ConfigError> {
    let mut volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    let volume = volumes.find(|volume| volume.name == device.volume);
    let Some(source) = volume.and_then(|volume| volume.host_path.as_ref()) else {
        return Err(ConfigError(format!(
            "device {} needs the hostPath volume {:?}",
            device.path, device.volume
        )));
    };
    Ok(MappedDevice {
        host_path: (&source.path).into(),
        path: (&device.path).into(),
        access: device.permissions.clone(),
    })
}

/// The file's times override those of the image's `check`.
pub fn start_period(
    pod: &Pod,
    container: &str,
    options: &ContainerOptions,
    check: Option<&HealthCheck>,
) -> StartPeriod {
    let annotation = pod
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(START_INTERVALS));
    let intervals: Option<BTreeMap<String, u32>> =
        annotation.and_then(|text| serde_json::from_str(text).ok());
    let of_file = |seconds: u32| (seconds > 0).then(|| Duration::from_secs(seconds.into()));
    let milliseconds = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);

    let length =
        of_file(options.start_period_seconds).or(check.and_then(|check| check.start_period));
    let interval = intervals.and_then(|all| of_file(*all.get(container)?));
    let interval = interval.or(check.and_then(|check| check.start_interval));
    StartPeriod {
        length_ms: length.map_or(0, milliseconds),
        interval_ms: milliseconds(
            interval
                .unwrap_or(START_INTERVAL)
                .max(Duration::from_secs(1)),
        ),
    }
}

pub fn readiness_probe(check: &HealthCheck, timing: &HealthCheckTiming) -> Probe {
    let seconds = |time: Option<Duration>| {
        let seconds = time.unwrap_or(HEALTH_CHECK_TIME).as_millis().div_ceil(1000);
        i32::try_from(seconds.max(1)).unwrap_or(i32::MAX)
    };
    let retries = check
        .retries
        .map(|count| i32::try_from(count).unwrap_or(i32::MAX));
    // Probes expand `$(NAME)`, and Docker does not.
    let command = check.command.iter().map(|word| word.replace('$', "$$"));

    Probe {
        exec: Some(ExecAction {
            command: Some(command.collect()),
        }),
        period_seconds: timing.period_seconds.or(Some(seconds(check.interval))),
        timeout_seconds: timing.timeout_seconds.or(Some(seconds(check.timeout))),
        failure_threshold: timing.failure_threshold.or(retries),
        ..Probe::default()
    }
}

/// The beginning of a run, in which Docker checks its health more often.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StartPeriod {
    pub length_ms: i64,
    pub interval_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_service_overrides_the_timing_of_its_image() {
        let check = HealthCheck {
            command: vec!["$(A)".to_owned()],
            timeout: Some(Duration::from_millis(1500)),
            retries: Some(5),
            ..HealthCheck::default()
        };
        let timing = HealthCheckTiming {
            failure_threshold: Some(7),
            ..HealthCheckTiming::default()
        };
        assert_eq!(
            json!(readiness_probe(&check, &timing)),
            json!({"exec": {"command": ["$$(A)"]}, "periodSeconds": 30, "timeoutSeconds": 2, "failureThreshold": 7})
        );
    }

    #[test]
    fn only_a_host_path_becomes_a_device() {
        let volumes = json!([{"name": "host", "hostPath": {"path": "/dev/snd"}}, {"name": "empty", "emptyDir": {}}]);
        let pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": volumes}}))
            .unwrap();
        for (volume, is_allowed) in [("host", true), ("empty", false), ("missing", false)] {
            let device = Device {
                volume: volume.to_owned(),
                path: "/dev/a".to_owned(),
                permissions: "r".to_owned(),
            };
            assert_eq!(mapped_device(&pod, &device).is_ok(), is_allowed, "{volume}");
        }
    }
}
