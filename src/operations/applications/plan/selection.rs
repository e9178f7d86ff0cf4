//! The workloads that an order names.

use super::{Application, Draft};
use crate::project::name_of;
use crate::rollouts::{Target, WorkloadKind};
use crate::workload::{Workload, dependants_first};
use anyhow::ensure;
use coracle_orders::application::{File, Order};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) struct Selection<'a> {
    pub application: &'a Application,
    pub order: &'a Order,
    /// A workload has several services if they share a network, and an order may name only one.
    pub services: BTreeSet<String>,
    pub workloads: Vec<&'a Workload>,
    pub others: Vec<&'a (WorkloadKind, Value)>,
}

/// `wanted` is `NAME` or `KIND/NAME`.
fn is_meant(wanted: &str, kind: WorkloadKind, name: &str) -> bool {
    let (wanted_kind, wanted) = wanted.split_once('/').unwrap_or((kind.name(), wanted));
    wanted == name && wanted_kind.eq_ignore_ascii_case(kind.name())
}

impl<'a> Selection<'a> {
    pub fn of(
        application: &'a Application,
        order: &'a Order,
    ) -> Result<Selection<'a>, anyhow::Error> {
        let Application {
            project,
            services: all,
            others,
        } = application;
        let mut selection = Selection {
            application,
            order,
            services: BTreeSet::new(),
            workloads: Vec::new(),
            others: Vec::new(),
        };

        let mut unknown = order.names.clone();
        let mut is_named = |kind, name: &str| {
            let is_it = |wanted: &String| order.compose.is_none() && is_meant(wanted, kind, name);
            unknown.retain(|wanted| !is_it(wanted));
            order.names.is_empty() || order.names.iter().any(is_it)
        };
        for workload in all {
            let is_whole = is_named(WorkloadKind::Deployment, workload.name());
            let chosen = workload
                .services()
                .filter(|name| is_whole || order.names.contains(name));
            let chosen: Vec<String> = chosen.cloned().collect();
            selection
                .workloads
                .extend((!chosen.is_empty()).then_some(workload));
            selection.services.extend(chosen);
        }
        for other @ (kind, object) in others {
            selection
                .others
                .extend(is_named(*kind, name_of(object)).then_some(other));
        }

        if order.compose.is_some() {
            project.ensure_known(all, &unknown, |service| selection.is_declared(service))?;
        } else if let Some(name) = unknown
            .iter()
            .find(|name| !selection.services.contains(*name))
        {
            anyhow::bail!("namespace {} has no workload {name}", order.namespace);
        }
        Ok(selection)
    }

    pub fn follows_docker(&self) -> bool {
        self.order.compose.is_some()
    }

    pub fn is_named(&self) -> bool {
        !self.order.names.is_empty()
    }

    pub fn file(&self) -> Option<&'a File> {
        self.order.compose.as_ref()?.file.as_ref()
    }

    pub fn is_declared(&self, service: &str) -> bool {
        let has = |file: &File| file.enabled.contains(service) || file.disabled.contains(service);
        self.file().is_some_and(has)
    }

    /// Without names, only the file's enabled services count: another profile may have one that restores a backup.
    pub fn covers(&self, workload: &Workload) -> bool {
        let is_enabled = |file: &File| workload.services().any(|name| file.enabled.contains(name));
        self.is_named() || self.file().is_none_or(is_enabled)
    }

    pub fn to_start(&self) -> Result<Vec<&'a Workload>, anyhow::Error> {
        let mut workloads = self.workloads.clone();
        workloads.retain(|workload| self.covers(workload));
        ensure!(
            !self.follows_docker() || !workloads.is_empty(),
            "there is nothing to start: run `coracle compose up`"
        );
        Ok(workloads)
    }

    /// Refuses to stop a service that was not named.
    pub fn ensure_whole(&self) -> Result<(), anyhow::Error> {
        for workload in &self.workloads {
            ensure!(
                workload.services().all(|name| self.services.contains(name)),
                "the services {} share a network and stop together: name them all",
                workload.title()
            );
        }
        Ok(())
    }

    /// Dependants come first.
    pub fn to_stop(&self, draft: &mut Draft) -> Result<Vec<&'a Workload>, anyhow::Error> {
        self.ensure_whole()?;
        let mut workloads = dependants_first(self.workloads.iter().copied()).concat();
        let left = workloads.extract_if(.., |workload| !self.covers(workload));
        for workload in left.filter(|workload| workload.replicas() > 0) {
            draft.preview.notes.push(format!(
                "Service {} is left as it is, because the file does not enable it. Name it to include it.",
                workload.title()
            ));
        }
        Ok(workloads)
    }

    /// `roots` and all that they need, with the dependencies first.
    pub fn with_dependencies(&self, roots: &[&Workload]) -> Vec<&'a Workload> {
        let mut names: Vec<&str> = roots.iter().map(|workload| workload.name()).collect();
        let mut needed = Vec::new();
        // Backwards within a wave, so that the result is in the order of names.
        let waves = dependants_first(&self.application.services).into_iter();
        for workload in waves.flat_map(|wave| wave.into_iter().rev()) {
            if names.contains(&workload.name()) {
                names.extend(workload.dependencies());
                needed.push(workload);
            }
        }
        needed.reverse();
        needed
    }

    pub fn is_one_shot(&self, workload: &Workload) -> Result<bool, anyhow::Error> {
        Ok(workload.is_one_shot(&self.application.project.record()?))
    }

    /// The selected workloads that are no services, as far as they pass.
    pub fn targets(&self, passes: impl Fn(WorkloadKind, &Value) -> bool) -> Vec<Target> {
        let passing = self
            .others
            .iter()
            .filter(|(kind, object)| passes(*kind, object));
        passing
            .map(|(kind, object)| Target::of(*kind, object))
            .collect()
    }
}

impl Draft {
    /// Like [`Draft::change`], for other workloads.
    pub(super) fn change_targets(&mut self, prefix: &str, targets: &[Target]) {
        let names = || targets.iter().map(|target| target.name.as_str());
        self.describe(prefix, names());
        self.preview.changes.extend(names().map(str::to_owned));
        self.scope.extend(names().map(str::to_owned));
    }
}

/// A DaemonSet always counts.
pub fn has_replicas(workload: &Value) -> bool {
    workload.pointer("/spec/replicas").and_then(Value::as_i64) != Some(0)
}
