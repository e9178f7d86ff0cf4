//! Starts a container.

use super::hooks::Stage;
use super::{CONFIG_RETRY_MS, TOO_LARGE_RETRY_MS, sources};
use crate::containers::runtime_class;
use crate::inventory::events::Kind;
use crate::pod::clock::now_ms;
use crate::pod::record::{Blocked, ImageState};
use crate::pod::state::Sandbox;
use crate::resources::admit::pod_memory::{Allowance, Part};
use crate::resources::admit::security::load_profile;
use crate::spec::build::{ContainerInputs, container_spec, draft};
use crate::spec::volumes::referenced_by_container;
use crate::spec::{compose, ephemeral};
use crate::sync::actions::termination_message::remove_old_files;
use crate::sync::worker::Worker;
use crate::volumes::{self, VolumeError, await_attach};
use coracle_oci::{Image, ImageConfig};
use coracle_records::compose_control::AWAITS_ATTACH;
use coracle_runtime::{Mount, RunId, RuntimeError, container_init, logs};
use k8s_openapi::api::core::v1::Container;
use std::borrow::Cow;
use std::path::Path;
use std::time::Duration;

/// How long other large pods wait for the start of a large container, which may hang.
const LARGE_START_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    pub(crate) async fn start_container(&mut self, name: &str, attempt: u32) {
        let Some((init, container)) = self.container(name) else {
            return;
        };
        let about = Some((init, name));
        let now_ms = now_ms();
        if self.awaits_dependencies(name)
            || self.awaits_copy_pod(name)
            || !self.is_admitted_by_backups(name, attempt)
        {
            return;
        }
        let Some(image) = self.intact_image(name, attempt).await else {
            // The image is damaged, or the worker lost it between two steps: check it again.
            if let Some(record) = self.state.containers.get_mut(name) {
                record.image_state = ImageState::Unknown;
            }
            return;
        };
        if let Some(record) = self.state.containers.get_mut(name) {
            record.image = image
                .tags
                .first()
                .cloned()
                .or(container.image.clone())
                .unwrap_or_default();
            record.image_id = image
                .status_id(container.image.as_deref().unwrap_or_default())
                .into();
        }
        if Box::pin(self.run_preflight(&container, &image, attempt)).await {
            return;
        }
        let part = Part::Container(name.to_owned());
        let mut allowance = Allowance::small(&part);
        let prepared = loop {
            // Boxed, because the future would enlarge every worker.
            let prepared =
                Box::pin(self.prepare_run(&container, &image, attempt, &allowance)).await;
            if allowance.is_large() || !allowance.is_exceeded() {
                break prepared;
            }
            allowance = self.ctx.memory.large(&part).await;
        };
        let spec = match prepared {
            Ok(spec) => spec,
            Err((reason, message)) => {
                let message = self.status_message(&message);
                let wait_ms = if allowance.is_exceeded() {
                    TOO_LARGE_RETRY_MS
                } else {
                    CONFIG_RETRY_MS
                };
                self.event(about, Kind::Warning, "Failed", format!("Error: {message}"));
                if let Some(record) = self.state.containers.get_mut(name) {
                    record.blocked = Some(Blocked {
                        reason,
                        message,
                        retry_ms: crate::pod::clock::now_ms() + wait_ms,
                    });
                }
                return;
            }
        };
        self.save_started_image(name);
        self.watch_devices(
            name,
            crate::host::devices::hotplug::UsedDevice::all_of(&spec),
        );
        let started = {
            // The request holds copies of the spec, so the allowance lasts until the shim has answered.
            let mut starting = Box::pin(self.ctx.runtime.start_container(&self.uid, &spec));
            let in_time = tokio::time::timeout(LARGE_START_TIMEOUT, &mut starting).await;
            drop(allowance);
            match in_time {
                Ok(started) => started,
                Err(_) => starting.await,
            }
        };
        drop(spec);
        if self.backup.has_failed() {
            // Its pause has ended during the start.
            self.ctx
                .runtime
                .limiter()
                .kill(&crate::spec::resources::cgroup(&self.pod));
        }
        let started = started.map_err(|error| match error {
            RuntimeError::Start(message) => RuntimeError::Start(self.status_message(&message)),
            other => other,
        });
        let Some(record) = self.state.containers.get_mut(name) else {
            return;
        };
        if record.is_redefined() {
            record.crash_backoff.reset();
        } else if let Some(ended_ms) = record.ended().map(|e| e.exit.finished_at_ms)
            && !record.restarts_promptly()
        {
            record.crash_backoff.next_restart(ended_ms, now_ms);
        }
        match started {
            Ok(mut status) => {
                crate::pod::clock::correct_shim_times(
                    &mut status,
                    Some(record),
                    crate::pod::clock::now_ms(),
                );
                record.started(&status);
                let hook = container
                    .lifecycle
                    .as_ref()
                    .is_some_and(|l| l.post_start.is_some());
                record.post_start = hook;
                self.mark_resources_applied(name).await;
                self.show_logs();
                let message = |action| format!("Container {action}");
                self.event(about, Kind::Normal, "Created", message("created"));
                self.event(about, Kind::Normal, "Started", message("started"));
                let last = self
                    .pod
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.containers.last());
                if let Some(arrived_ms) = self
                    .state
                    .started_ms
                    .filter(|_| attempt == 0 && last.is_some_and(|last| last.name == name))
                {
                    self.ctx.counters.count_pod_start(
                        (crate::pod::clock::now_ms() - arrived_ms).max(0) as f64 / 1000.0,
                    );
                }
                if hook {
                    self.start_hook(&container, attempt, Stage::PostStart);
                }
            }
            Err(RuntimeError::NoSandbox(_)) => self.pause(),
            Err(error) => {
                let message = error.to_string();
                record.start_failed(attempt, &message, crate::pod::clock::now_ms());
                self.ctx.puller.images().suspect(&image);
                self.remove_failed_start(name, attempt).await;
                self.event(
                    about,
                    Kind::Normal,
                    "Created",
                    "Container created".to_string(),
                );
                self.event(about, Kind::Warning, "Failed", format!("Error: {message}"));
            }
        }
    }

    fn is_admitted_by_backups(&mut self, name: &str, attempt: u32) -> bool {
        let admitted = self
            .backup
            .admit(&self.ctx, self.view.subscribe(), (name, attempt));
        match (&admitted, self.state.containers.get_mut(name)) {
            (Ok(false), _) => {
                self.pause_until_ms =
                    Some(now_ms() + crate::sync::claim_pause::POLL.as_millis() as i64);
            }
            (Err(why), Some(record)) => record.start_failed(attempt, why, now_ms()),
            _ => {}
        }
        admitted == Ok(true)
    }

    async fn intact_image(&mut self, name: &str, attempt: u32) -> Option<Image> {
        let image = self.chosen_image(name)?;
        if attempt > 0 {
            self.ctx.puller.images().suspect(&image);
        }
        if self.ctx.puller.verify(&image).await {
            return Some(image);
        }
        // If the disk is read-only the damage cannot be marked, and the image is read again and again.
        self.pause();
        None
    }

    /// Removes what a failed start left in the runtime, if anything.
    async fn remove_failed_start(&mut self, name: &str, attempt: u32) {
        let run = RunId {
            container: name.to_string(),
            attempt,
        };
        if let Err(error) = self.ctx.runtime.remove_container(&self.uid, &run).await {
            tracing::debug!(pod = %self.name(), container = name, %error, "leftovers of a failed start not removed; there may be none");
        }
        self.keep_files(name, attempt);
        self.remove_dirs(vec![self.ctx.dirs.writable(&self.uid, name, attempt)])
            .await;
    }

    /// The error is a waiting reason and its message.
    async fn prepare_run(
        &mut self,
        container: &Container,
        image: &Image,
        attempt: u32,
        allowance: &Allowance,
    ) -> Result<coracle_runtime::ContainerSpec, (&'static str, String)> {
        let config = |e: String| ("CreateContainerConfigError", e);
        let create = |e: String| ("CreateContainerError", e);
        let names = referenced_by_container(container);
        let sources = sources::load(&self.ctx, self.namespace(), names, allowance).await;
        let mut sources = sources.map_err(config)?;
        if let Some(rewrite) = &self.ctx.rewrite_secret {
            for secret in sources.secrets.values_mut() {
                rewrite(self.namespace(), secret);
            }
        }
        sources.env_files = self
            .load_env_files(container, &allowance.inputs)
            .map_err(config)?;
        let pod = self.pod.clone();
        let ctx = self.ctx.clone();
        let options = compose::options(&pod, &container.name).map_err(|e| config(e.0))?;
        let is_service = options.is_some();
        let options = options.unwrap_or_default();
        let image_config = compose::image_config(&image.config, &options);
        let pod_ip = match &self.state.sandbox {
            Sandbox::Alive { ip } => ip.clone(),
            _ => String::new(),
        };
        let devices = ctx.device_plugins.prepare(&pod, container).await;
        let mut devices = devices.map_err(config)?;
        let claimed = ctx
            .resource_claims
            .devices_of(&self.uid, container)
            .map_err(config)?;
        devices
            .add_cdi(&claimed.iter().map(String::as_str).collect::<Vec<_>>())
            .map_err(config)?;
        let for_backup = crate::sync::claim_pause::variables(
            ctx.csi.replicated.as_deref(),
            &pod,
            &self.volume_updates.places,
        )
        .map_err(|e| config(format!("cannot identify the claim's directory: {e}")))?;
        devices.env.extend(for_backup);
        let data_dir = ctx.dirs.pods.with_file_name("");
        let disk =
            volumes::repository_disk::variables(&pod, &self.volume_updates.places, &data_dir).await;
        devices
            .env
            .extend(disk.map_err(|e| config(format!("cannot find the repository's disk: {e}")))?);
        let services = ctx.services.variables(&pod, &allowance.inputs).await;
        let mut services = services.map_err(|e| config(e.0))?;
        // Programs take KUBERNETES_SERVICE_HOST for a sign that they can use the API.
        let has_token = pod
            .spec
            .as_ref()
            .and_then(|spec| spec.automount_service_account_token)
            != Some(false);
        if is_service && !has_token {
            services.retain(|(name, _)| !name.starts_with("KUBERNETES_"));
        }
        let inputs = ContainerInputs {
            pod: &pod,
            container,
            image: &with_variables(&image_config, &devices.env),
            sources: &sources,
            node: &ctx.facts,
            pod_ip: &pod_ip,
            logs: &ctx.logs,
            services: &services,
            policy: &ctx.policy,
        };
        let mut draft = draft(&inputs).map_err(|e| config(e.to_string()))?;
        let checked = Box::pin(self.check_disks(&draft.mounts)).await;
        checked.map_err(|e| (volumes::disks::DISK_NOT_MOUNTED, e.to_string()))?;
        if is_service {
            let words = compose::take_secret_words(&mut draft.env);
            self.prepare_service(container, &options, image, words, &allowance.outputs)
                .map_err(|e| config(e.0))?;
        }
        if let coracle_runtime::Seccomp::Localhost(path) = &draft.security.seccomp {
            coracle_runtime::seccomp::check_profile(path).map_err(create)?;
        }
        let loading = Box::pin(load_profile(&ctx.policy, &mut draft.security.apparmor));
        loading.await.map_err(|e| create(e.to_string()))?;
        // Under Docker, `ro` also covers the file systems that are mounted below a bind.
        for mount in &mut draft.mounts {
            mount.recursive_read_only |= is_service && mount.read_only;
        }
        if is_service && attempt > 0 {
            let emptied = self.empty_tmpfs(&draft.mounts).await;
            emptied.map_err(|e| create(format!("cannot empty a tmpfs: {e}")))?;
        }
        self.set_tmpfs_owners(&options)
            .map_err(|e| create(format!("cannot change the owner of a tmpfs: {e}")))?;
        let writable = ctx.dirs.writable(&self.uid, &container.name, attempt);
        let preparing =
            Box::pin(self.prepare_claim(&container.name, &options, image, &writable, &mut draft));
        preparing.await.map_err(config)?;
        let bytes = volumes::mount_bytes(&draft.mounts, &self.volume_updates.places);
        allowance.outputs.charge(bytes).map_err(|e| config(e.0))?;
        let part = Part::Container(container.name.clone());
        let held = ctx.memory.hold(&self.uid, part, allowance.outputs.used());
        held.map_err(|e| config(e.0))?;
        let mut mounts = volumes::mounts(&draft.mounts, &self.volume_updates.places)
            .map_err(|e| config(e.to_string()))?;
        volumes::prepare_remote_sub_paths(&draft.mounts, &self.volume_updates.places)
            .await
            .map_err(|e| config(e.to_string()))?;
        mounts.extend(
            self.termination_message_mount(container, attempt, &mounts)
                .map_err(|e| create(e.to_string()))?,
        );
        mounts.extend(devices.mounts);
        mounts.extend(crate::sync::claim_pause::program_mount(
            &pod,
            ctx.runtime.executable(),
        ));
        let log_path = ctx.dirs.log(&self.uid, &container.name, attempt);
        self.prepare_log_dir(&container.name, attempt)
            .and_then(|()| self.keep_log_in_memory(&log_path, &container.name, attempt))
            .map_err(|e| create(e.to_string()))?;
        // A power cut leaves the layers of earlier runs, and perhaps one of this run with torn files.
        let unused = match self.state.record(&container.name) {
            Some(record) if record.removed_from_runtime => {
                ctx.dirs.containers(&self.uid).join(&container.name)
            }
            _ => writable.clone(),
        };
        self.remove_dirs(vec![unused]).await;
        // The sync at the end of other containers makes a Job's results durable, also if its program never syncs them.
        let is_volatile = draft.mounts.iter().all(|mount| mount.read_only);
        let root_fs = ctx
            .puller
            .images()
            .root_fs(image, &writable)
            .map_err(|e| create(e.to_string()))?;
        let mut spec = container_spec(&inputs, draft, attempt, root_fs, mounts, log_path);
        spec.is_volatile = is_volatile;
        spec.processes_of = self.target(&container.name).map_err(config)?;
        let groups = &mut spec.security.additional_gids;
        groups.extend(devices.additional_gids);
        spec.device_edits = devices.devices;
        let block_devices = container.volume_devices.as_deref().unwrap_or_default();
        let block_devices = volumes::block_devices(block_devices, &self.volume_updates.places);
        let block_devices = block_devices.map_err(|e| config(e.to_string()))?;
        spec.device_edits.nodes.extend(block_devices);
        compose::extend_spec(&mut spec, &pod, &options).map_err(|e| config(e.0))?;
        let memory = ctx.cgroups.memory_policy(&pod, container);
        spec.memory = memory.map_err(|e| config(e.0))?;
        spec.oci_runtime = runtime_class::stored(&ctx.dirs, &pod);
        let annotations = pod.metadata.annotations.as_ref();
        let awaited = annotations.and_then(|all| all.get(AWAITS_ATTACH));
        if awaited.is_some_and(|name| is_service || *name == container.name) {
            await_attach::wrap(&mut spec, &ctx.dirs, &self.uid, ctx.runtime.executable())
                .map_err(|e| create(e.to_string()))?;
        }
        if options.has_init {
            container_init::wrap(&mut spec, ctx.runtime.executable());
        }
        // Last, because a failure of this function deletes the writable layer.
        if is_service {
            self.take_kept_files(&container.name, &spec.root_fs.upper)
                .map_err(|e| create(format!("cannot take over the container's own files: {e}")))?;
        }
        Ok(spec)
    }

    /// The running container whose process namespace a debug container joins.
    fn target(&self, name: &str) -> Result<Option<String>, String> {
        match ephemeral::target(&self.pod, name) {
            Some(target) if self.state.running(target).is_none() => {
                Err(format!("unable to find target container {target}"))
            }
            target => Ok(target.map(str::to_string)),
        }
    }

    fn termination_message_mount(
        &self,
        container: &Container,
        attempt: u32,
        volumes: &[Mount],
    ) -> Result<Option<Mount>, VolumeError> {
        let target = container
            .termination_message_path
            .as_deref()
            .unwrap_or("/dev/termination-log");
        if target.is_empty() || would_create_device_file(volumes, Path::new(target)) {
            return Ok(None);
        }
        let source = self
            .ctx
            .dirs
            .termination_message(&self.uid, &container.name, attempt);
        volumes::create_world_writable_file(&source)?;

        let directory = self.ctx.dirs.termination_messages(&self.uid);
        if let Err(error) = remove_old_files(&directory, &container.name, attempt) {
            tracing::warn!(pod = %self.name(), %error, "old termination messages not removed");
        }
        Ok(Some(Mount {
            source,
            target: target.into(),
            ..Mount::default()
        }))
    }

    /// Keeps the newest part of the log in memory if the board's profile reduces writes to the SD card.
    fn keep_log_in_memory(&self, log: &Path, container: &str, attempt: u32) -> std::io::Result<()> {
        if !self.ctx.logs.in_memory {
            return Ok(());
        }
        let memory = self.ctx.dirs.log_in_memory(&self.uid, container, attempt);
        match logs::memory::create_in_memory(&memory, log) {
            // An earlier failed start created it.
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    fn prepare_log_dir(&self, container: &str, attempt: u32) -> std::io::Result<()> {
        self.ctx.dirs.create_pod_logs(&self.uid)?;
        let dir = self.ctx.dirs.container_logs(&self.uid, container);
        std::fs::create_dir_all(&dir)?;
        let files = crate::host::logs::runs::list(&dir)?;
        let is_service = self
            .state
            .record(container)
            .is_some_and(|record| record.service.is_some());
        let first = if is_service {
            crate::host::logs::runs::first_to_keep(&files, attempt, self.ctx.logs.file_bytes_max)
        } else {
            attempt.saturating_sub(1)
        };
        let mut old = files.iter().filter(|file| file.attempt < first);
        old.try_for_each(|file| logs::memory::remove(&file.path))
    }
}

/// The image's configuration with more variables, which override its own.
fn with_variables<'a>(image: &'a ImageConfig, variables: &[String]) -> Cow<'a, ImageConfig> {
    let mut image = Cow::Borrowed(image);
    if !variables.is_empty() {
        image.to_mut().env.extend_from_slice(variables);
    }
    image
}

/// True if mounting at `target` would create a file in a volume mounted at `/dev`. The host's `/dev` must not change.
fn would_create_device_file(volumes: &[Mount], target: &Path) -> bool {
    let Ok(file) = target.strip_prefix("/dev") else {
        return false;
    };
    let mut devices = volumes.iter().filter(|v| v.target == Path::new("/dev"));
    devices.any(|v| !v.source.join(&v.sub_path).join(file).exists())
}
