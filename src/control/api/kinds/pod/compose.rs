//! Validates the annotation with the options of Compose services. Kubelets act on it as on the spec, so it is immutable.

use crate::kinds::FieldError;
use coracle_object::json_fields::{Fields, boolean, list, map, present, text};
use coracle_records::compose::{
    CLAIM, ContainerOptions, HOSTNAME_BYTES_MAX, NAMESERVERS_MAX, POD_OPTIONS, PodOptions, Restart,
    ULIMITS, may_be_root,
};
use coracle_records::compose_network::SUBNETS_MAX;
use serde_json::Value;

/// Each is looked up in the image's /etc/group at every start.
const GROUPS_MAX: usize = 256;

fn annotation(pod: &Value) -> &Value {
    pod.field(["metadata", "annotations", POD_OPTIONS])
}

fn error(detail: &str) -> FieldError {
    FieldError::forbidden(format!("metadata.annotations[{POD_OPTIONS}]"), detail)
}

/// `None`: the pod or template has no such annotation.
pub fn options(pod: &Value) -> Option<Result<PodOptions, serde_json::Error>> {
    annotation(pod).as_str().map(PodOptions::parse)
}

pub fn validate_update(old: &Value, pod: &Value) -> Option<FieldError> {
    (annotation(old) != annotation(pod))
        .then(|| error("may not be added, changed or removed after the pod's creation"))
}

/// A binding's annotations become the pod's.
pub fn validate_binding(pod: &Value, binding: &Value) -> Option<FieldError> {
    let is_set = map(binding, "/metadata/annotations").contains_key(POD_OPTIONS);
    validate_update(pod, binding).filter(|_| is_set)
}

pub fn validate(pod: &Value) -> Vec<FieldError> {
    let options = match options(pod) {
        None => return Vec::new(),
        Some(Err(why)) => return vec![error(&why.to_string())],
        Some(Ok(options)) => options,
    };
    let check = |(name, options): (&String, &ContainerOptions)| {
        let checked = check_process(pod, name, options)
            .and_then(|()| check_limits(options))
            .and_then(|()| check_volumes(pod, options));
        checked
            .err()
            .map(|why| error(&format!("container {name:?}: {why}")))
    };
    let of_containers = options.containers.iter().filter_map(check);
    of_containers
        .chain(check_network(pod, &options).err().map(error))
        .collect()
}

fn check_network(pod: &Value, options: &PodOptions) -> Result<(), &'static str> {
    let is_on_host = boolean(pod, "/spec/hostNetwork");
    let needs_own = options.has_no_network || !options.nameservers.is_empty();
    require(
        !needs_own || !is_on_host,
        "hasNoNetwork and nameservers may not be set together with hostNetwork",
    )?;
    let has_subnets = !options.subnet_addresses.is_empty();
    if let Some(shared) = &options.shared_network {
        require(
            options.nameservers.is_empty()
                && !has_subnets
                && !is_on_host
                && pod.field(["spec", "hostUsers"]) != false,
            "a pod with sharedNetwork may have neither network settings nor a user namespace of its own",
        )?;
        require(
            !shared.shares_ipc || !boolean(pod, "/spec/hostIPC"),
            "sharesIpc may not be set together with hostIPC",
        )?;
    }
    require(
        !has_subnets || !is_on_host && !options.has_no_network,
        "subnetAddresses need a network of the pod's own",
    )?;
    let mut prefixes = options.subnet_addresses.iter().map(|own| own.prefix);
    require(
        prefixes.len() <= SUBNETS_MAX && prefixes.all(|prefix| (1..=32).contains(&prefix)),
        "subnetAddresses may have 16 entries, each with a prefix from 1 to 32",
    )?;
    require(
        options.nameservers.len() <= NAMESERVERS_MAX,
        "it has too many nameservers",
    )?;
    let is_name = |name: &String| {
        (1..=HOSTNAME_BYTES_MAX).contains(&name.len())
            && name.chars().all(|letter| letter.is_ascii_graphic())
    };
    require(
        options
            .hostname
            .iter()
            .chain(&options.domain_name)
            .all(is_name),
        "hostname and domainName must have 1 to 64 visible ASCII characters",
    )
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(rule)
}

fn find<'a>(pod: &'a Value, pointer: &str, name: &str) -> Option<&'a Value> {
    list(pod, pointer)
        .iter()
        .find(|item| text(item, "/name") == name)
}

fn check_process(pod: &Value, name: &str, options: &ContainerOptions) -> Result<(), &'static str> {
    let sidecar = find(pod, "/spec/initContainers", name)
        .filter(|init| text(init, "/restartPolicy") == "Always");
    let container = find(pod, "/spec/containers", name).or(sidecar);
    let container = container.ok_or("the pod has no such container or sidecar")?;

    if let Some(user) = &options.user {
        require(!user.is_empty(), "user must not be empty")?;
        let has_ids = [pod.field("spec"), container].into_iter().any(|owner| {
            present(owner, "/securityContext/runAsUser")
                || present(owner, "/securityContext/runAsGroup")
        });
        require(
            !has_ids,
            "user may not be set together with runAsUser or runAsGroup",
        )?;
    }
    require(options.groups.len() <= GROUPS_MAX, "it has too many groups")?;
    require(
        !options.groups.iter().any(String::is_empty),
        "a group must not be empty",
    )?;
    check_hooks(pod, container, options)
}

fn check_hooks(
    pod: &Value,
    container: &Value,
    options: &ContainerOptions,
) -> Result<(), &'static str> {
    for (hooks, pointer) in [
        (&options.post_start, "/lifecycle/postStart/exec"),
        (&options.pre_stop, "/lifecycle/preStop/exec"),
    ] {
        require(
            hooks.is_empty() || present(container, pointer),
            "postStart and preStop need an exec hook of the container, which they replace",
        )?;
    }

    let non_root = [container, pod.field("spec")]
        .into_iter()
        .find_map(|owner| owner.field(["securityContext", "runAsNonRoot"]).as_bool());
    for hook in options.hooks() {
        require(!hook.command.is_empty(), "a hook needs a command")?;
        require(
            hook.working_dir.iter().all(|path| path.starts_with('/')),
            "a hook's workingDir must be absolute",
        )?;
        require(
            non_root != Some(true) || !hook.user.as_deref().is_some_and(may_be_root),
            "with runAsNonRoot, a hook's user must be a number above 0",
        )?;
    }
    Ok(())
}

fn check_limits(options: &ContainerOptions) -> Result<(), &'static str> {
    require(
        options.restarts_max.is_none() || options.restart == Restart::OnFailure,
        "restartsMax needs the restart policy on-failure",
    )?;
    require(options.pids_max != Some(0), "pidsMax must be at least 1")?;
    require(
        options.swap_bytes.is_none_or(|bytes| bytes >= -1),
        "swapBytes must be at least -1, which means no limit",
    )?;
    require(
        options
            .oom_score_adj
            .is_none_or(|score| (-1000..=1000).contains(&score)),
        "oomScoreAdj must be between -1000 and 1000",
    )?;
    if let Some(timing) = &options.image_health_check {
        let values = [
            timing.period_seconds,
            timing.timeout_seconds,
            timing.failure_threshold,
        ];
        require(
            values.into_iter().flatten().all(|value| value > 0),
            "the values of imageHealthCheck must be at least 1",
        )?;
    }
    for (name, limit) in &options.ulimits {
        require(
            ULIMITS.iter().any(|(known, _)| known == name),
            "a ulimit must have one of Docker's names, such as nofile",
        )?;
        require(
            limit.soft.min(limit.hard) >= -1,
            "a ulimit must be at least -1, which means no limit",
        )?;
        require(
            limit.soft.cast_unsigned() <= limit.hard.cast_unsigned(),
            "a soft ulimit must not exceed the hard one",
        )?;
    }
    Ok(())
}

fn check_volumes(pod: &Value, options: &ContainerOptions) -> Result<(), &'static str> {
    let volume = |name: &str| find(pod, "/spec/volumes", name).unwrap_or(&Value::Null);
    let climbs = |path: &str| path.split('/').any(|part| part == "..");

    for device in &options.devices {
        require(
            present(volume(&device.volume), "/hostPath"),
            "a device needs a hostPath volume of the pod",
        )?;
        require(
            device.path.starts_with('/') && !climbs(&device.path),
            "a device's path must be absolute and without '..'",
        )?;
        let letters = &device.permissions;
        require(
            !letters.is_empty() && letters.chars().all(|letter| "rwm".contains(letter)),
            "a device's permissions must be letters of rwm",
        )?;
    }

    for name in options.tmpfs_owners.keys() {
        require(
            text(volume(name), "/emptyDir/medium") == "Memory",
            "tmpfsOwners needs emptyDir volumes of the pod with the medium Memory",
        )?;
    }

    for seed in &options.seeds {
        let source = volume(&seed.volume);
        require(
            seed.volume.is_empty() || present(source, "/secret") || present(source, "/projected"),
            "a seed needs a Secret volume of the pod",
        )?;
    }
    let seeded = options.seeds.iter().map(|seed| &seed.directory);
    for directory in seeded.chain(&options.image_volumes) {
        require(
            !volume(CLAIM).is_null(),
            "seeds and imageVolumes need the volume of the project's claim",
        )?;
        require(
            !directory.starts_with('/') && !climbs(directory),
            "a directory of the claim must be relative and without '..'",
        )?;
    }
    Ok(())
}
