//! Every key of a Compose file: its type, its short syntax, how it merges, and its default.

use super::types::Type::{
    self, Bool, Bytes, Duration, FileMode, Float, Integer, Kept, List, Map, Named, Nullable, OneOf,
    Or, Replaced, ReplacedBy, Required, Scalar, Set, Short, Struct, Text, Then, Unsigned,
};
use super::{command, finish, merge, mounts, paths, ports, short};

/// The top-level keys that define what services refer to.
pub const RESOURCES: [&str; 5] = ["networks", "volumes", "secrets", "configs", "models"];

pub const PROJECT: Type = Struct(&[
    ("name", Or("null", &Text)),
    ("version", Text),
    ("include", INCLUDES),
    ("services", Or("{}", &Named(&SERVICE))),
    ("networks", Map(&Short(short::resource, &NETWORK))),
    ("volumes", Named(&Short(short::resource, &VOLUME))),
    ("secrets", Named(&Short(short::resource, &SECRET))),
    ("configs", Named(&Short(short::resource, &CONFIG))),
    ("models", Named(&MODEL)),
]);

pub const SERVICE: Type = Struct(&[
    ("image hostname domainname restart", Text),
    ("container_name", Then(finish::container_name, &Text)),
    ("user working_dir mac_address platform", Text),
    ("network_mode", Kept(&Text)),
    ("cgroup_parent cpuset ipc isolation runtime uts", Text),
    ("stop_signal userns_mode pull_refresh_after", Text),
    ("pid", Nullable(&Text)),
    ("cgroup", OneOf("host private")),
    ("pull_policy", Then(finish::pull_policy, &Text)),
    ("privileged read_only stdin_open tty", Bool),
    ("oom_kill_disable use_api_socket", Bool),
    ("attach init", Kept(&Bool)),
    ("cpu_count cpu_period cpu_quota cpu_shares", Integer),
    ("cpu_rt_period cpu_rt_runtime", Integer),
    ("oom_score_adj pids_limit", Integer),
    ("scale", Kept(&Unsigned)),
    ("cpus cpu_percent", Float),
    ("mem_limit mem_reservation memswap_limit", Bytes),
    ("mem_swappiness shm_size", Bytes),
    ("stop_grace_period", Kept(&Duration)),
    ("command entrypoint", COMMAND),
    ("environment", Short(short::inherited, &VARIABLES)),
    ("env_file", Short(short::list, &ENV_FILES)),
    ("label_file", PATHS),
    ("annotations labels sysctls", PAIRS),
    ("storage_opt", OPTIONS),
    ("cap_add cap_drop dns_opt links profiles", NAMES),
    ("dns", Then(finish::without_empty, &ONE_OR_MORE_NAMES)),
    ("dns_search tmpfs", ONE_OR_MORE_NAMES),
    ("device_cgroup_rules external_links", UNIQUE),
    ("security_opt volumes_from expose group_add", UNIQUE),
    ("extra_hosts", HOSTS),
    ("ports", Short(ports::expand, &Set(ports::identity, &PORT))),
    (
        "volumes",
        Set(merge::by_target, &Short(mounts::volume, &MOUNT)),
    ),
    (
        "devices",
        Set(merge::by_target, &Short(mounts::device, &DEVICE)),
    ),
    ("configs", Set(merge::by_target, &FILE_MOUNT)),
    (
        "secrets",
        Set(merge::by_target, &Short(mounts::secret, &FILE_MOUNT)),
    ),
    (
        "depends_on",
        Short(short::dependencies, &Named(&DEPENDENCY)),
    ),
    ("networks", Short(short::names, &Named(&ATTACHMENT))),
    ("models", Short(short::names, &Named(&MODEL_USE))),
    ("healthcheck", HEALTH_CHECK),
    ("logging", ReplacedBy("driver", &LOGGING)),
    ("ulimits", ULIMITS),
    ("gpus", Short(short::gpus, &DEVICE_REQUESTS)),
    ("extends", Short(short::extends, &EXTENDS)),
    ("build", Short(short::build, &BUILD)),
    ("deploy", Nullable(&DEPLOY)),
    ("develop", Nullable(&Struct(&[("watch", List(&WATCH))]))),
    ("pre_start post_start pre_stop", List(&HOOK)),
    ("blkio_config", BLOCK_IO),
    ("credential_spec", Struct(&[("config file registry", Text)])),
    ("provider", PROVIDER),
]);

const PATH: Type = Short(paths::resolve, &Text);
const PATHS: Type = Short(short::list, &List(&PATH));
const NAMES: Type = Set(merge::by_name, &Text);
const ONE_OR_MORE_NAMES: Type = Short(short::list, &NAMES);
const UNIQUE: Type = Set(merge::by_value, &Scalar);
const OPTIONS: Type = Map(&Short(short::empty_if_null, &Scalar));
const PAIRS: Type = Short(short::pairs, &OPTIONS);
const VARIABLES: Type = Map(&Replaced(&Nullable(&Scalar)));
const WORDS: Type = Replaced(&List(&Text));
const COMMAND: Type = Or("null", &Short(command::expand, &Nullable(&WORDS)));
const HOSTS: Type = Short(short::hosts, &Then(finish::sorted, &UNIQUE));

pub const INCLUDES: Type = List(&Short(short::path, &INCLUDE));
const INCLUDE: Type = Struct(&[
    ("path", Required(&Short(short::list, &List(&LOCAL_PATH)))),
    ("env_file", PATHS),
    ("project_directory", PATH),
]);
pub const EXTENDS: Type = Struct(&[("service", Required(&Text)), ("file", LOCAL_PATH)]);
const LOCAL_PATH: Type = Short(paths::refuse_remote, &PATH);

const ENV_FILES: Type = Set(merge::by_path, &Short(short::path, &ENV_FILE));
const ENV_FILE: Type = Struct(&[
    ("path", Required(&PATH)),
    ("required", Or("true", &Bool)),
    ("format", OneOf("raw")),
]);

const PORT: Type = Struct(&[
    ("name app_protocol", Text),
    ("mode", Or(r#""ingress""#, &Text)),
    ("host_ip", Then(finish::address, &Text)),
    ("target", Required(&Unsigned)),
    ("published", Scalar),
    ("protocol", Or(r#""tcp""#, &Text)),
]);

const MOUNT: Type = Struct(&[
    (
        "type",
        Required(&OneOf("bind volume tmpfs cluster npipe image")),
    ),
    ("source consistency", Text),
    ("target", Required(&Text)),
    ("read_only", Bool),
    ("bind", Then(finish::bind, &BIND)),
    (
        "volume",
        Struct(&[("labels", PAIRS), ("nocopy", Bool), ("subpath", Text)]),
    ),
    (
        "tmpfs",
        Struct(&[
            ("size", Then(finish::not_negative, &Bytes)),
            ("mode", Short(short::unquoted, &Unsigned)),
        ]),
    ),
    ("image", Struct(&[("subpath", Text)])),
]);
const BIND: Type = Struct(&[
    ("propagation", Text),
    ("create_host_path", Kept(&Bool)),
    ("recursive", OneOf("enabled disabled writable readonly")),
    ("selinux", OneOf("z Z")),
]);
const DEVICE: Type = Struct(&[("source target", Required(&Text)), ("permissions", Text)]);
const FILE_MOUNT: Type = Short(
    short::source,
    &Struct(&[("source target uid gid", Text), ("mode", FileMode)]),
);

const DEPENDENCY: Type = Struct(&[
    ("condition", Required(&CONDITION)),
    ("restart", Bool),
    ("required", Or("true", &Bool)),
]);
const CONDITION: Type = OneOf("service_started service_healthy service_completed_successfully");

const ATTACHMENT: Type = Nullable(&Struct(&[
    ("aliases link_local_ips", NAMES),
    ("interface_name ipv4_address ipv6_address mac_address", Text),
    ("driver_opts", OPTIONS),
    ("priority gw_priority", Integer),
]));

const HEALTH_CHECK: Type = Struct(&[
    ("test", Short(short::health_test, &WORDS)),
    (
        "interval timeout start_period start_interval",
        Kept(&Duration),
    ),
    ("retries", Kept(&Unsigned)),
    ("disable", Bool),
]);

const LOGGING: Type = Struct(&[("driver", Text), ("options", OPTIONS)]);

const ULIMITS: Type = Map(&Short(short::ulimit, &Then(finish::ulimit, &ULIMIT)));
const ULIMIT: Type = Replaced(&Struct(&[("single soft hard", Kept(&Integer))]));

const BUILD: Type = Struct(&[
    ("context", BUILD_CONTEXT),
    (
        "additional_contexts",
        Short(short::pairs, &Map(&BUILD_CONTEXT)),
    ),
    ("dockerfile", Kept(&Text)),
    ("dockerfile_inline isolation network target", Text),
    ("provenance sbom", Scalar),
    ("no_cache privileged pull", Bool),
    ("cache_from cache_to entitlements platforms", List(&Text)),
    ("no_cache_filter tags", ONE_OR_MORE_NAMES),
    (
        "args",
        Short(short::inherited, &Then(finish::without_null, &VARIABLES)),
    ),
    ("ssh", Then(finish::ssh, &PAIRS)),
    ("labels", PAIRS),
    ("shm_size", Bytes),
    ("extra_hosts", HOSTS),
    ("secrets", List(&FILE_MOUNT)),
    ("ulimits", ULIMITS),
]);
const BUILD_CONTEXT: Type = Short(paths::resolve_unless_remote, &Text);

const DEPLOY: Type = Struct(&[
    ("mode endpoint_mode", Text),
    ("replicas", Kept(&Unsigned)),
    ("labels", PAIRS),
    ("update_config rollback_config", UPDATE),
    (
        "resources",
        Or(
            "{}",
            &Struct(&[("limits", LIMITS), ("reservations", RESERVATIONS)]),
        ),
    ),
    ("restart_policy", RESTART_POLICY),
    ("placement", Or("{}", &PLACEMENT)),
]);
const UPDATE: Type = Struct(&[
    ("parallelism", Kept(&Unsigned)),
    ("delay monitor", Duration),
    ("failure_action", Text),
    ("max_failure_ratio", Float),
    ("order", OneOf("start-first stop-first")),
]);
const LIMITS: Type = Struct(&[("cpus", Float), ("memory", Bytes), ("pids", Integer)]);
const RESERVATIONS: Type = Struct(&[
    ("cpus", Float),
    ("memory", Bytes),
    ("devices", DEVICE_REQUESTS),
    (
        "generic_resources",
        List(&Struct(&[("discrete_resource_spec", DISCRETE)])),
    ),
]);
const DISCRETE: Type = Struct(&[("kind", Or(r#""""#, &Text)), ("value", Or("0", &Integer))]);
const DEVICE_REQUESTS: Type = List(&Short(short::device_request, &DEVICE_REQUEST));
const DEVICE_REQUEST: Type = Struct(&[
    ("capabilities device_ids", List(&Text)),
    ("count", Integer),
    ("driver", Text),
    ("options", PAIRS),
]);
const RESTART_POLICY: Type = Struct(&[
    ("condition", Text),
    ("delay window", Kept(&Duration)),
    ("max_attempts", Kept(&Unsigned)),
]);
const PLACEMENT: Type = Struct(&[
    ("constraints", List(&Text)),
    ("preferences", List(&Struct(&[("spread", Text)]))),
    ("max_replicas_per_node", Unsigned),
]);

const WATCH: Type = Struct(&[
    ("path", Required(&PATH)),
    (
        "action",
        Required(&OneOf("rebuild sync restart sync+restart sync+exec")),
    ),
    ("target", Text),
    ("ignore include", ONE_OR_MORE_NAMES),
    ("exec", Or(r#"{"command": null}"#, &HOOK)),
    ("initial_sync", Bool),
]);
const HOOK: Type = Struct(&[
    ("command", COMMAND),
    ("image user working_dir", Text),
    ("privileged per_replica", Bool),
    ("environment", Short(short::pairs, &VARIABLES)),
]);

const BLOCK_IO: Type = Struct(&[
    ("weight", Unsigned),
    ("weight_device", List(&Then(finish::capitalized, &WEIGHT))),
    (
        "device_read_bps device_read_iops device_write_bps device_write_iops",
        List(&Then(finish::capitalized, &RATE)),
    ),
]);
const WEIGHT: Type = Struct(&[("path", Text), ("weight", Kept(&Unsigned))]);
const RATE: Type = Struct(&[("path", Text), ("rate", Kept(&Bytes))]);

const PROVIDER: Type = Struct(&[
    ("type", Required(&Text)),
    ("options", Map(&Short(short::list, &List(&Scalar)))),
]);
const MODEL: Type = Struct(&[
    ("name", Text),
    ("model", Required(&Text)),
    ("context_size", Integer),
    ("runtime_flags", List(&Text)),
]);
const MODEL_USE: Type = Nullable(&Struct(&[("endpoint_var model_var", Text)]));

const NETWORK: Type = Struct(&[
    ("name", Kept(&Text)),
    ("driver", Text),
    ("driver_opts", OPTIONS),
    ("ipam", IPAM),
    ("external internal attachable", Bool),
    ("enable_ipv4 enable_ipv6", Kept(&Bool)),
    ("labels", PAIRS),
]);
const IPAM: Type = Struct(&[
    ("driver", Text),
    ("config", Replaced(&List(&POOL))),
    ("options", OPTIONS),
]);
const POOL: Type = Struct(&[
    ("subnet ip_range gateway", Text),
    ("aux_addresses", OPTIONS),
]);

const VOLUME: Type = Struct(&[
    ("name", Kept(&Text)),
    ("driver", Text),
    ("driver_opts", OPTIONS),
    ("external", Bool),
    ("labels", PAIRS),
]);
const SECRET: Type = Struct(&[
    ("name", Kept(&Text)),
    ("environment driver template_driver", Text),
    ("file", PATH),
    ("driver_opts", OPTIONS),
    ("external", Bool),
    ("labels", PAIRS),
]);
const CONFIG: Type = Struct(&[
    ("name", Kept(&Text)),
    ("content environment template_driver", Text),
    ("file", PATH),
    ("external", Bool),
    ("labels", PAIRS),
]);
