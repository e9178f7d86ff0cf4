//! Converts the options of a Compose service to parts of a container's specification.

use super::ConfigError;
use crate::pod::compose::StartPeriod;
use coracle_image::{HealthCheck, ImageConfig};
use coracle_records::compose::{
    ContainerOptions, Device, HealthCheckTiming, POD_OPTIONS, PodOptions,
};
use coracle_records::compose_control::START_INTERVALS;
use coracle_runtime::{ContainerSpec, MappedDevice, Rlimit};
use k8s_openapi::api::core::v1::{ExecAction, Pod, Probe};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

/// Docker's default for both the interval and the timeout of a health check.
const HEALTH_CHECK_TIME: Duration = Duration::from_secs(30);
/// Docker's default.
const START_INTERVAL: Duration = Duration::from_secs(5);

/// `None`: the container is no Compose service.
pub fn options(pod: &Pod, container: &str) -> Result<Option<ContainerOptions>, ConfigError> {
    let options = PodOptions::of(&pod.metadata)
        .map_err(|error| ConfigError(format!("invalid annotation {POD_OPTIONS}: {error}")))?;
    Ok(options.and_then(|mut options| options.containers.remove(container)))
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

/// Adds the groups, resource limits and devices.
pub fn extend_spec(
    spec: &mut ContainerSpec,
    pod: &Pod,
    options: &ContainerOptions,
) -> Result<(), ConfigError> {
    spec.groups.clone_from(&options.groups);
    for (name, limit) in &options.ulimits {
        spec.rlimits.push(Rlimit {
            resource: format!("RLIMIT_{}", name.to_ascii_uppercase()),
            soft: limit.soft.cast_unsigned(),
            hard: limit.hard.cast_unsigned(),
        });
    }
    for device in &options.devices {
        spec.device_edits.nodes.push(mapped_device(pod, device)?);
    }
    Ok(())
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
