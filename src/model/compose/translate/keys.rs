//! What becomes of each key. A key that the table lacks is refused.

use super::setting::Setting;
use Support::{Done, Harmless, Refused, RefusedAlone, Warned};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The code that reads the key may still refuse a value.
    Done,
    Harmless,
    /// Has no effect, which the user may notice.
    Warned,
    Refused,
    /// The code that reads the key refuses it, unless another key makes it unnecessary.
    RefusedAlone,
}

/// The support, the keys with spaces between them, and a note or the advice for the user.
type Row = (Support, &'static str, &'static str);

/// Rows by their scopes. `*` stands for a name; the items of a list have the list's scope.
#[rustfmt::skip]
pub const TABLE: &[(&str, &[Row])] = &[
    ("", &[
        (Done, "name services volumes networks secrets configs include", ""),
        (Harmless, "version", ""),
        (Refused, "models", "run the model's server as a service"),
    ]),
    ("x-coracle", &[
        (Done, "binds replicated node claim_paths host_paths without", ""),
    ]),
    ("services.*", &[
        (Done, "image command entrypoint environment env_file working_dir stdin_open tty extends profiles", ""),
        (Done, "volumes tmpfs shm_size secrets configs ports networks extra_hosts dns dns_search dns_opt", ""),
        (Done, "user group_add privileged read_only cap_add cap_drop ulimits init", ""),
        (Done, "depends_on healthcheck restart stop_signal stop_grace_period scale deploy mem_limit cpus cpu_quota cpu_period", ""),
        (Done, "memswap_limit", "see [memory and swap](nodes.md#swap)"),
        (Done, "pids_limit oom_score_adj", "the node's `--pod-max-pids` holds too"),
        (Done, "container_name hostname domainname links", "a host name that is a DNS name is in lower case"),
        (Done, "network_mode", "`host`, `none`, `bridge`, or a service or container of the project"),
        (Done, "devices", "by path; CDI names are refused"),
        (Done, "volumes_from", "with the volumes of the other service's image"),
        (Done, "security_opt",
            "`no-new-privileges`, `seccomp:unconfined`, `apparmor` and `label:disable`; others are refused"),
        (Done, "sysctls", "those of the service's own network and IPC namespaces"),
        (Done, "pid userns_mode", "only `host`"),
        (Done, "ipc", "`host`, `private`, `shareable`, or a service that also shares the network"),
        (Done, "uts", "`host` only with the host's network"),
        (Done, "cgroup", "only `private`"),
        (Done, "runtime", "only `runc`"),
        (Done, "post_start pre_stop", ""),
        (Done, "pull_policy pull_refresh_after", "with `always` or an interval, each `up` pulls"),
        (Done, "platform", "the service runs only on a node of that architecture"),
        (Done, "logging", ""),
        (RefusedAlone, "build",
            "nothing is built; it is accepted with a warning beside `image`, or with `pull_policy: never` for an imported image `PROJECT-SERVICE`"),
        (Harmless, "labels label_file annotations", "not copied; labels for Traefik and Caddy get a warning"),
        (Harmless, "expose", "all ports are open inside a network"),
        (Harmless, "mem_reservation cpu_shares", "nothing is reserved, and services share the processors equally"),
        (Harmless, "mem_swappiness", "cgroup v2 has no such setting"),
        (Harmless, "develop", "only for `docker compose watch`"),
        (Harmless, "cpu_count cpu_percent isolation credential_spec", "only for Windows"),
        (Warned, "attach", "choose the services with `coracle compose logs SERVICE`"),
        (Refused, "oom_kill_disable", "use `oom_score_adj: -1000`"),
        (Refused, "cpuset blkio_config storage_opt cgroup_parent", "limit the service with `cpus`, `mem_limit` and `pids_limit`"),
        (Refused, "cpu_rt_period cpu_rt_runtime", "use `cap_add: [SYS_NICE]` and the ulimit `rtprio`"),
        (Refused, "gpus", "list the GPU under `devices`, or write a manifest for its device plugin"),
        (Refused, "device_cgroup_rules", "list the devices under `devices`"),
        (Refused, "mac_address", "remove it, or use `network_mode: host`"),
        (Refused, "external_links", "join an external network, and use the service's name"),
        (Refused, "use_api_socket", "Coracle has no Docker socket, so leave the service out with `--without`"),
        (Refused, "pre_start", "make it a service, and wait for it with `service_completed_successfully`"),
        (Refused, "models provider", "run the program as a service with an `image`"),
    ]),
    ("services.*.depends_on.*", &[
        (Done, "condition", ""),
        (Done, "required", "an optional dependency is awaited until it meets the condition, ends or is unhealthy"),
        (Done, "restart", "the service also restarts when the dependency's pod is evicted or deleted"),
    ]),
    ("services.*.healthcheck", &[
        (Done, "test interval timeout retries start_period start_interval disable", "times are rounded up to seconds"),
    ]),
    ("services.*.logging", &[
        (Done, "driver", "`json-file`, `local` and `none`; those that send logs elsewhere are refused"),
        (Harmless, "options", "the node rotates all logs by its own limits"),
    ]),
    ("services.*.post_start services.*.pre_stop", &[
        (Done, "command user privileged working_dir environment", ""),
    ]),
    ("services.*.ports", &[
        (Done, "target published host_ip protocol", "a range for a single target gives its first port"),
        (Done, "app_protocol", "with `http`, the trial of a release sends a request"),
        (Harmless, "name mode", ""),
    ]),
    ("services.*.networks.*", &[
        (Done, "aliases", ""),
        (Harmless, "priority gw_priority", "a pod has one interface"),
        (Done, "ipv4_address", "it holds [inside the project](#fixed-addresses)"),
        (Refused, "ipv6_address link_local_ips", "remove the address, and use the service's name"),
        (Refused, "mac_address interface_name driver_opts", "remove it, or use `network_mode: host`"),
    ]),
    ("services.*.volumes", &[
        (Done, "type", "`volume`, `bind` and `tmpfs`"),
        (Done, "source target read_only bind volume tmpfs", "Docker's socket is refused"),
        (Harmless, "consistency", "only for Docker Desktop"),
        (Refused, "image", "copy the files into a volume with a service that runs once"),
    ]),
    ("services.*.volumes.bind", &[
        (Done, "create_host_path",
            "with `false`, a board's path must be a file if its name has an extension, and otherwise a directory"),
        (Done, "propagation", "for a board's paths; `shared` needs `privileged`"),
        (Harmless, "selinux", "files are not relabelled"),
        (Refused, "recursive", "remove it, and bind each file system separately"),
    ]),
    ("services.*.volumes.volume", &[
        (Done, "nocopy subpath", ""),
        (Harmless, "labels", ""),
    ]),
    ("services.*.volumes.tmpfs", &[
        (Done, "size mode", "the key `tmpfs` of a service also takes `uid`, `gid`, `ro` and `noexec`"),
    ]),
    ("services.*.devices", &[
        (Done, "source target permissions", ""),
    ]),
    ("services.*.secrets services.*.configs", &[
        (Done, "source target", ""),
        (Done, "uid gid mode",
            "not for a `file`, as under Docker; access for a group alone is refused"),
    ]),
    ("services.*.deploy", &[
        (Done, "replicas resources restart_policy placement", ""),
        (Harmless, "mode endpoint_mode labels update_config rollback_config", "only for Swarm"),
    ]),
    ("services.*.deploy.placement", &[
        (Done, "max_replicas_per_node", "refused if the service has more replicas"),
        (Harmless, "preferences", "only for Swarm"),
        (Refused, "constraints", "choose the project's board with `--node`"),
    ]),
    ("services.*.deploy.restart_policy", &[
        (Done, "condition max_attempts", ""),
        (Harmless, "delay window", "only for Swarm"),
    ]),
    ("services.*.deploy.resources", &[
        (Done, "limits reservations", ""),
    ]),
    ("services.*.deploy.resources.limits", &[
        (Done, "cpus memory pids", ""),
    ]),
    ("services.*.deploy.resources.reservations", &[
        (Harmless, "cpus memory generic_resources", "nothing is reserved, so a project also starts on a small board"),
        (Refused, "devices", "list the GPU under the service's `devices`, or write a manifest for its device plugin"),
    ]),
    ("volumes.*", &[
        (Done, "name", "volumes are not shared, so a name that another project has is refused"),
        (Done, "driver", "only `local`"),
        (Done, "driver_opts", "only `o: bind` and `type: nfs`, which do not get the image's files; NFS options such as `soft`, `nolock` and `vers=3` are refused"),
        (Harmless, "labels", ""),
        (Refused, "external",
            "Docker's volume is not here, so remove this key and copy its data with `coracle compose import`"),
    ]),
    ("networks.*", &[
        (Done, "name external internal ipam", ""),
        (Done, "driver", "only `bridge` and `overlay`"),
        (Done, "enable_ipv4 enable_ipv6", "IPv4 is always on, and IPv6 needs a cluster that has it"),
        (Done, "driver_opts", "only Docker's defaults, and the MTU, which the node chooses itself"),
        (Harmless, "attachable labels", ""),
    ]),
    ("networks.*.ipam", &[
        (Done, "config", "one IPv4 subnet"),
        (Harmless, "driver options", ""),
    ]),
    ("networks.*.ipam.config", &[
        (Done, "subnet gateway ip_range aux_addresses", ""),
    ]),
    ("secrets.* configs.*", &[
        (Done, "file environment content", ""),
        (Harmless, "name labels", ""),
        (Refused, "external driver driver_opts template_driver", "give the value with `file` or `environment`"),
    ]),
];

/// Checks the keys of `setting` and those below it.
///
/// Top-level definitions are checked where they are used, so unused ones refuse nothing.
pub fn check(setting: &Setting, scope: &str) {
    let Some(rows) = rows(scope) else { return };
    for child in setting.children() {
        if setting.value.is_array() {
            check(&child, scope);
            continue;
        }

        let key = child.key();
        match rows.iter().find(|(_, keys, _)| has_word(keys, key)) {
            None if key.starts_with("x-") => {}
            None => {
                child.refuse("Coracle does not know this key; check its spelling, or remove it");
            }
            Some((Refused, _, advice)) if child.is_set() => {
                child.refuse(format!("is not supported; {advice}"));
            }
            Some((Warned, _, advice))
                if child.is_written() && (child.is_set() || child.is_false()) =>
            {
                child.warn(format!("has no effect; {advice}"));
            }
            Some((Done, ..)) if !scope.is_empty() => {
                check(&child, &format!("{scope}.{key}"));
                for named in child.children() {
                    check(&named, &format!("{scope}.{key}.*"));
                }
            }
            Some(_) => {}
        }
    }
}

fn rows(scope: &str) -> Option<&'static [Row]> {
    TABLE
        .iter()
        .find(|(scopes, _)| has_word(scopes, scope))
        .map(|(_, rows)| *rows)
}

fn has_word(words: &str, wanted: &str) -> bool {
    words.split(' ').any(|word| word == wanted)
}
