//! A project as the cluster has it, with the session and the file of this command.

use super::context::is_declared;
use super::wait;
pub use crate::volume::job::annotation;
pub use coracle_applications::project::*;
use coracle_applications::workload::{Container, Workload};
use coracle_compose::names;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_object::json_fields::Fields;
use coracle_records::compose_control::ONE_OFF;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

pub struct Deployed {
    project: Project,
    /// Its namespace is the project's.
    pub session: Session,
    /// The Compose file, if the name came from one.
    pub file: Option<coracle_compose::Project>,
}

impl Deref for Deployed {
    type Target = Project;

    fn deref(&self) -> &Project {
        &self.project
    }
}

impl DerefMut for Deployed {
    fn deref_mut(&mut self) -> &mut Project {
        &mut self.project
    }
}

impl Deployed {
    pub async fn find(client: &ClientArgs, name: &str) -> Result<Deployed, anyhow::Error> {
        let session = Session {
            namespace: names::namespace(name),
            ..client.connect()?.with_retries(None)
        };
        Deployed::in_session(session, name).await
    }

    pub async fn in_session(session: Session, name: &str) -> Result<Deployed, anyhow::Error> {
        let project = Project {
            report: Arc::new(wait::report),
            notify: |sentence| eprintln!("{sentence}"),
            ..Project::read(&session.client, &session.namespace, Some(name)).await?
        };
        Ok(Deployed {
            project,
            session,
            file: None,
        })
    }

    /// The workloads of these services, or else all.
    pub async fn select(&self, services: &[String]) -> Result<Vec<Workload>, anyhow::Error> {
        let mut workloads = self.workloads().await?;
        let is_in_file = |name: &str| (self.file.iter()).any(|file| is_declared(file, name));
        self.ensure_known(&workloads, services, is_in_file)?;

        workloads.retain(|workload| workload.services().any(|name| is_selected(services, name)));
        Ok(workloads)
    }

    /// The services that are no longer in the file.
    pub async fn orphans(
        &self,
        file: &coracle_compose::Project,
    ) -> Result<Vec<String>, anyhow::Error> {
        let mut workloads = self.workloads().await?;
        workloads.retain(|workload| !workload.services().any(|name| is_declared(file, name)));
        Ok(workloads
            .iter()
            .flat_map(Workload::services)
            .cloned()
            .collect())
    }

    /// Docker's name of the container.
    pub fn container_name(&self, container: &Container) -> String {
        let of_file = self
            .file
            .as_ref()
            .filter(|_| label(&container.pod, ONE_OFF).is_empty());
        let service = of_file.map(|file| {
            let disabled = file.disabled_services.get(&container.service);
            disabled.unwrap_or(file.model.field(["services", &container.service]))
        });
        match service.and_then(|service| service.field("container_name").as_str()) {
            Some(name) => name.to_owned(),
            None => format!("{}-{}", self.name, container.title()),
        }
    }

    /// The containers of these services, or else all.
    pub async fn containers(&self, services: &[String]) -> Result<Vec<Container>, anyhow::Error> {
        let workloads = self.select(services).await?;
        let all = workloads
            .into_iter()
            .flat_map(|workload| workload.containers);
        Ok(all
            .filter(|container| is_selected(services, &container.service))
            .collect())
    }
}
