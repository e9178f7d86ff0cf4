//! Follows the pauses of Compose services. The container's cgroup is the only record, so a pause outlives the node process.

use crate::spec::resources::cgroup;
use crate::sync::worker::Worker;

impl Worker {
    pub(crate) fn observe_pauses(&mut self) {
        for (name, record) in &mut self.state.containers {
            let running = record.is_running().then(|| record.id().to_owned());
            let Some(service) = &mut record.service else {
                continue;
            };

            let is_frozen = running.map_or(Ok(false), |id| {
                let own = format!("{}/{id}", cgroup(&self.pod));
                self.ctx.runtime.limiter().is_freezing(&own)
            });
            match is_frozen {
                Ok(is_frozen) => service.is_paused = is_frozen,
                Err(error) => {
                    tracing::warn!(pod_uid = self.uid, container = name, %error, "cannot read whether the service is paused");
                }
            }
        }
    }

    /// A frozen process runs no hook and handles no signal. On cgroup v1 it even survives SIGKILL.
    pub(super) fn end_pause(&self, name: &str) {
        let record = self.state.record(name);
        let Some(record) = record.filter(|record| record.service.is_some()) else {
            return;
        };

        let own = format!("{}/{}", cgroup(&self.pod), record.id());
        if let Err(error) = self.ctx.runtime.limiter().thaw(&own) {
            tracing::warn!(pod = %self.name(), container = name, %error, "cannot thaw the service for its stop");
        }
    }
}
