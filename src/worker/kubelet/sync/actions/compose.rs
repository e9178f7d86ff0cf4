//! Finds the health check of a Compose service's image, and saves the service's state for the node's next process.

use crate::inventory::events::Kind;
use crate::spec::ConfigError;
use crate::spec::budget::{Budget, ENTRY_BYTES};
use crate::spec::build::PROBE_COPIES;
use crate::spec::compose::{SecretWords, readiness_probe, start_period};
use crate::sync::worker::Worker;
use coracle_oci::Image;
use coracle_records::compose::ContainerOptions;
use k8s_openapi::api::core::v1::Container;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// On tmpfs. No volume's name begins with a dot.
fn state_file(volumes: &Path, container: &str) -> PathBuf {
    volumes.join(format!(".service-{container}"))
}

impl Worker {
    pub(super) fn prepare_service(
        &mut self,
        container: &Container,
        options: &ContainerOptions,
        image: &Image,
        secret_words: SecretWords,
        budget: &Budget,
    ) -> Result<(), ConfigError> {
        let (mut probe, mut of_image) = (None, None);
        if let (Some(timing), None) = (&options.image_health_check, &container.readiness_probe) {
            match self.ctx.puller.images().health_check(image) {
                Ok(Some(check)) => {
                    let bytes: usize = check
                        .command
                        .iter()
                        .map(|word| word.len() + ENTRY_BYTES)
                        .sum();
                    budget.charge(bytes * PROBE_COPIES)?;
                    probe = Some(Box::new(readiness_probe(&check, timing)));
                    of_image = Some(check);
                }
                Ok(None) => {}
                Err(error) => {
                    let message = format!(
                        "Container {} runs without a health check: {error}. Set `healthcheck` in the Compose file, or remove the image and pull it again",
                        container.name
                    );
                    self.event(None, Kind::Warning, "UnknownHealthCheck", message);
                }
            }
        }

        let record = self.state.containers.get_mut(&container.name);
        let Some(service) = record.and_then(|record| record.service.as_mut()) else {
            return Ok(());
        };
        service.saved.image_probe = probe;
        service.saved.secret_words = secret_words;
        service.saved.start_period =
            start_period(&self.pod, &container.name, options, of_image.as_ref());

        let directory = self.ctx.dirs.volumes_in_memory(&self.uid);
        let file = state_file(&directory, &container.name);
        fs::create_dir_all(&directory)
            .and_then(|()| {
                coracle_host::replace_private(&file, &serde_json::to_vec(&service.saved)?)
            })
            .map_err(|error| ConfigError(format!("cannot write {}: {error}", file.display())))
    }

    pub(crate) fn restore_services(&mut self) {
        for (name, record) in &mut self.state.containers {
            let Some(service) = &mut record.service else {
                continue;
            };
            let file = state_file(&self.ctx.dirs.volumes_in_memory(&self.uid), name);
            match fs::read(&file).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
                Ok(saved) => service.saved = saved,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(file = %file.display(), %error, "state of a Compose service not read");
                }
            }
        }
    }
}
