//! A service's container: image, command, environment, health check, restarts and limits.

use super::commands::{SECRET_SUFFIX, SecretWords, Syntax};
use super::pod::Pod;
use super::setting::Setting;
use super::{add, hooks, security};
use crate::names::{self, object_name};
use coracle_object::json_fields::FieldsMut;
use coracle_object::names::{check_data_key, check_environment_name};
use coracle_records::compose::{ContainerOptions, HealthCheckTiming, Restart, ULIMITS, Ulimit};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Docker's default for both the interval and the timeout.
const HEALTH_CHECK_SECONDS: i32 = 30;
const HEALTH_CHECK_RETRIES: i32 = 3;
/// Docker's minimum, below which a container may not start.
const MEMORY_BYTES_MIN: i64 = 6 << 20;
/// The runtime's own processes count while it starts the container.
const PIDS_MIN: i32 = 3;
const CPU_PERIOD_US: f64 = 100_000.0;
/// Linux's signals 1 to 31.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM \
    STKFLT CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

pub struct Container {
    pub name: String,
    pub spec: Value,
    pub options: ContainerOptions,
}

pub enum HealthCheck<'a> {
    Disabled,
    OfImage,
    Command {
        /// Precedes the words.
        shell: &'static [&'static str],
        words: Vec<Setting<'a>>,
    },
}

impl<'a> HealthCheck<'a> {
    pub fn of(service: &Setting<'a>) -> HealthCheck<'a> {
        let check = service.get("healthcheck");
        let command = |shell| HealthCheck::Command {
            shell,
            words: check.get("test").children().into_iter().skip(1).collect(),
        };
        match check.get("test").texts().as_slice() {
            _ if check.get("disable").is_set() => HealthCheck::Disabled,
            [] => HealthCheck::OfImage,
            ["NONE", ..] => HealthCheck::Disabled,
            ["CMD", _, ..] => command(&[]),
            ["CMD-SHELL", _, ..] => command(&["/bin/sh", "-c"]),
            _ => {
                check
                    .get("test")
                    .refuse("must be NONE, or CMD or CMD-SHELL with a command");
                HealthCheck::Disabled
            }
        }
    }
}

impl Container {
    pub fn new(service: &Setting, pod: &mut Pod) -> Container {
        let name = object_name(service.key());
        let mut container = Container {
            spec: json!({"name": name}),
            name,
            options: ContainerOptions {
                service: service.key().to_owned(),
                // With the host's processes, Docker adds none either.
                has_init: service.get("init").is_set() && service.get("pid").text() != "host",
                image_volumes: Some(names::anonymous_directory(service.key())),
                ..ContainerOptions::default()
            },
        };

        container.set_image(service);
        container.set_environment(&service.get("environment"), pod);
        container.set_commands(service, pod);
        container.set_restart(service);
        container.set_logging(&service.get("logging").get("driver"));
        container.set_stop_signal(&service.get("stop_signal"));
        container.set_limits(service);
        container.set_process_limits(service);
        container.set_ulimits(&service.get("ulimits"));
        security::set_context(service, &mut container);
        container
    }

    fn set_image(&mut self, service: &Setting) {
        let build = service.get("build");
        let policy = service.get("pull_policy");
        let never_pulls = matches!(policy.text(), "never" | "build");
        let mut image = service.get("image").text().to_owned();

        if image.is_empty() {
            // The name that `docker compose build` gives. In a registry it could be a stranger's.
            image = format!("{}-{}", service.project().name, service.key()).to_lowercase();
            if build.is_set() && policy.text() != "never" {
                build.refuse(format!(
                    "Coracle builds no images; name one with `image:`, or build {image} elsewhere, \
                     load it with `coracle image import` and set `pull_policy: never`"
                ));
            }
        } else if image.contains(char::is_whitespace)
            || image.split(['/', ':', '@']).any(str::is_empty)
        {
            service.get("image").refuse(format!(
                "{image:?} is not the name of an image; is a variable unset?"
            ));
        }
        if build.is_set() && policy.text() == "build" {
            policy.refuse(format!(
                "Coracle builds no images; build {image} elsewhere, load it with `coracle image import` \
                 and set `pull_policy: never`"
            ));
        } else if build.is_set() {
            // Docker also builds only an image that it can neither find nor pull.
            build.warn(format!(
                "nothing is built; the service runs the existing image {image}"
            ));
        }
        self.spec.set("image", image);
        self.spec.set(
            "imagePullPolicy",
            if never_pulls { "Never" } else { "IfNotPresent" },
        );
    }

    fn set_commands(&mut self, service: &Setting, pod: &mut Pod) {
        let mut secret_words = SecretWords::default();
        self.set_command(service, &mut secret_words);
        let of_command = secret_words.count();
        self.set_health_check(service, &mut secret_words);
        hooks::set(service, self, &mut secret_words);
        self.options.has_secret_exec = secret_words.count() > of_command;

        if secret_words.count() > 0 {
            let secret = format!("{}{SECRET_SUFFIX}", self.name);
            pod.add_secret(service, &secret, &secret_words.data());
            add(
                self.spec.field_mut("envFrom"),
                json!({"secretRef": {"name": secret}}),
            );
        }
    }

    fn set_command(&mut self, service: &Setting, secret_words: &mut SecretWords) {
        for (key, field) in [("entrypoint", "command"), ("command", "args")] {
            let words = service.get(key).texts();
            if key == "entrypoint" && matches!(words.as_slice(), [] | [""]) {
                self.options.clears_entrypoint = service.get(key).value.is_array();
            } else if !words.is_empty() {
                let words = service.get(key).children();
                self.spec
                    .set(field, secret_words.hide(&words, Syntax::Expanded));
            }
        }

        for (key, field) in [
            ("working_dir", "workingDir"),
            ("stdin_open", "stdin"),
            ("tty", "tty"),
        ] {
            let setting = service.get(key);
            if setting.is_set() {
                self.spec.set(field, setting.value.clone());
            }
        }
    }

    /// The kubelet expands no `$` in values from a Secret.
    fn set_environment(&mut self, environment: &Setting, pod: &mut Pod) {
        let secret = format!("{}-env", self.name);
        let mut data = BTreeMap::new();
        let mut references = Vec::new();
        let mut has_renamed_keys = false;

        for variable in environment
            .children()
            .iter()
            .filter(|variable| !variable.value.is_null())
        {
            let name = variable.key();
            if let Err(reason) = check_environment_name(name) {
                variable.refuse(reason);
            }
            // A Secret's key cannot be a name such as `Logging:Level`.
            let key =
                check_data_key(name).map_or_else(|_| names::short_hash(name), |()| name.to_owned());
            has_renamed_keys |= key != name;
            references.push((name.to_owned(), key.clone()));
            data.insert(key, variable.text().as_bytes());
        }
        if data.is_empty() {
            return;
        }

        pod.add_secret(environment, &secret, &data);
        if has_renamed_keys {
            let reference = |(name, key)| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
            self.spec.set(
                "env",
                references.into_iter().map(reference).collect::<Value>(),
            );
        } else {
            add(
                self.spec.field_mut("envFrom"),
                json!({"secretRef": {"name": secret}}),
            );
        }
    }

    fn set_health_check(&mut self, service: &Setting, secret_words: &mut SecretWords) {
        let check = service.get("healthcheck");
        let positive = |number: &i32| *number > 0;
        let timing = HealthCheckTiming {
            period_seconds: check.get("interval").seconds().filter(positive),
            timeout_seconds: check.get("timeout").seconds().filter(positive),
            failure_threshold: check.get("retries").integer().filter(positive),
        };

        let start_period = check.get("start_period").seconds();
        self.options.start_period_seconds = start_period.map_or(0, i32::unsigned_abs);

        match HealthCheck::of(service) {
            HealthCheck::Disabled => {}
            HealthCheck::OfImage => self.options.image_health_check = Some(timing),
            HealthCheck::Command { shell, words } => {
                let shell = shell.iter().map(ToString::to_string);
                let command: Vec<String> = shell
                    .chain(secret_words.hide(&words, Syntax::Expanded))
                    .collect();
                let probe = json!({
                    "exec": {"command": command},
                    "periodSeconds": timing.period_seconds.unwrap_or(HEALTH_CHECK_SECONDS),
                    "timeoutSeconds": timing.timeout_seconds.unwrap_or(HEALTH_CHECK_SECONDS),
                    "failureThreshold": timing.failure_threshold.unwrap_or(HEALTH_CHECK_RETRIES),
                });
                self.spec.set("readinessProbe", probe);
            }
        }
    }

    fn set_restart(&mut self, service: &Setting) {
        let policy = service.get("deploy").get("restart_policy");
        let setting = policy.get("condition").or(service.get("restart"));
        let (condition, attempts) = setting
            .text()
            .split_once(':')
            .unwrap_or((setting.text(), "0"));

        self.options.restart = match (condition, attempts.parse::<u32>()) {
            ("" | "no" | "none", Ok(0)) => Restart::No,
            ("always" | "unless-stopped" | "any", Ok(0)) => Restart::Always,
            ("on-failure", Ok(attempts)) => {
                let attempts = policy.get("max_attempts").integer().unwrap_or(attempts);
                self.options.restarts_max = (attempts > 0).then_some(attempts);
                Restart::OnFailure
            }
            _ => {
                return setting
                    .refuse("must be \"no\", always, unless-stopped or on-failure[:NUMBER]");
            }
        };
        if self.options.restart == Restart::Always && policy.get("max_attempts").is_set() {
            policy.get("max_attempts").refuse(
                "needs the condition on-failure, as under Docker; set that, or remove this key",
            );
        }
    }

    fn set_logging(&mut self, driver: &Setting) {
        match driver.text() {
            "" | "json-file" | "local" => {}
            "none" => self.options.keeps_no_log = true,
            _ => driver.refuse(
                "the node sends no logs elsewhere; remove `logging`, and read them with `coracle compose logs`",
            ),
        }
    }

    fn set_stop_signal(&mut self, signal: &Setting) {
        if !signal.is_set() {
            return;
        }
        let uppercase = signal.text().to_uppercase();
        let name = uppercase.strip_prefix("SIG").unwrap_or(&uppercase);
        let standard = (1..).zip(SIGNALS.split(' ').map(str::to_owned));
        let real_time = (1..=15).map(|offset| (34 + offset, format!("RTMIN+{offset}")));

        match standard
            .chain(real_time)
            .find(|(number, known)| known == name || name.parse::<u8>() == Ok(*number))
        {
            Some((_, known)) => self
                .spec
                .set(["lifecycle", "stopSignal"], format!("SIG{known}")),
            None => signal.refuse("unknown signal; use a name such as SIGINT"),
        }
    }

    fn set_limits(&mut self, service: &Setting) {
        let limits = service.get("deploy").get("resources").get("limits");
        let memory_limit = limits.get("memory").or(service.get("mem_limit"));
        let memory = memory_limit.integer::<i64>();
        if memory.is_some_and(|bytes| (1..MEMORY_BYTES_MIN).contains(&bytes)) {
            memory_limit.refuse("must be at least 6m; is the unit missing?");
        }
        self.set_swap(&service.get("memswap_limit"), memory.unwrap_or(0));

        let period = service
            .get("cpu_period")
            .value
            .as_f64()
            .unwrap_or(CPU_PERIOD_US);
        let quota = service
            .get("cpu_quota")
            .value
            .as_f64()
            .map(|quota| quota / period);
        let cpus = limits
            .get("cpus")
            .or(service.get("cpus"))
            .value
            .as_f64()
            .or(quota);
        let millicores = cpus.map(|cpus| (cpus * 1000.0).round() as i64);

        for (resource, amount, unit) in [("memory", memory, ""), ("cpu", millicores, "m")] {
            if let Some(amount @ 1..) = amount {
                self.spec
                    .set(["resources", "limits", resource], format!("{amount}{unit}"));
                // A missing request would default to the limit, which may exceed a small board.
                self.spec.set(["resources", "requests", resource], "0");
            }
        }
    }

    /// `total` limits memory and swap together. For both, 0 means that the key is not set.
    fn set_swap(&mut self, total: &Setting, memory: i64) {
        match total.integer::<i64>().unwrap_or(0) {
            0 => {}
            ..0 => self.options.swap_bytes = (memory > 0).then_some(-1),
            _ if memory <= 0 => total.refuse("needs `mem_limit`, as under Docker"),
            bytes if bytes < memory => {
                total.refuse("counts memory and swap together, so it must be at least `mem_limit`");
            }
            bytes => self.options.swap_bytes = Some(bytes - memory),
        }
    }

    fn set_process_limits(&mut self, service: &Setting) {
        let limits = service.get("deploy").get("resources").get("limits");
        let pids = limits.get("pids").or(service.get("pids_limit"));
        // Zero and negative numbers mean no limit.
        let count = pids.integer::<i32>().filter(|count| *count > 0);
        if count.is_some_and(|count| count < PIDS_MIN) {
            pids.refuse(format!(
                "must be at least {PIDS_MIN}, or the container cannot start"
            ));
        }
        self.options.pids_max = count.map(i32::unsigned_abs);

        let score = service.get("oom_score_adj");
        match score.integer::<i32>() {
            adjustment @ (Some(-1000..=1000) | None) => self.options.oom_score_adj = adjustment,
            Some(_) => score.refuse("must be between -1000 and 1000"),
        }
    }

    fn set_ulimits(&mut self, ulimits: &Setting) {
        let known = ULIMITS.map(|(name, _)| name);
        for limit in ulimits.children() {
            let bound = |key| {
                limit
                    .value
                    .as_i64()
                    .or(limit.get(key).integer())
                    .unwrap_or(0)
            };
            let (soft, hard) = (bound("soft"), bound("hard"));
            if !known.contains(&limit.key()) {
                limit.refuse(format!("unknown limit; use one of {}", known.join(", ")));
            } else if soft.min(hard) < -1 || soft.cast_unsigned() > hard.cast_unsigned() {
                limit
                    .refuse("the soft limit must be between 0 and the hard limit; -1 is unlimited");
            }
            self.options
                .ulimits
                .insert(limit.key().to_owned(), Ulimit { soft, hard });
        }
    }
}
