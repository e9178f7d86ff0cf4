//! The controller manager: reconcilers as pure functions from cached state to actions, and one loop that runs them all.
//!
//! `cluster_state` watches every kind once for all controllers. `runner` maps each change to the keys it affects and
//! calls `reconcile` for them. The returned actions are data (`action`), which `execute` performs through the API
//! client.
//!
//! A controller is one file with `affected_keys`, `reconcile` and table tests. It decides from the cluster state and
//! the given time only: no clock, no I/O, no memory of its own. So a new leader, or a restart after a crash, continues
//! from the cluster state.
//!
//! Controllers know nothing about containers or storage of objects.

pub mod action;
pub mod backups;
pub mod cluster_state;
pub mod owner_references;
pub mod runner;

mod attach_detach;
mod clock;
mod cluster_role_aggregation;
mod compose;
mod controller_revisions;
mod creation_budget;
pub mod cron_job;
mod daemon_set;
mod deployment;
mod disruption;
mod endpoints;
mod execute;
mod garbage_collector;
mod horizontal_pod_autoscaler;
mod job;
pub mod load_balancer;
mod migration;
mod namespace;
mod node;
mod plan_slots;
mod pod_garbage_collector;
pub mod queue_metrics;
mod replacement_back_off;
mod replica_set;
mod resource_quota;
mod root_ca;
mod service_account;
mod stateful_set;
mod storage;
mod storage_migration;
mod token_secret;
mod ttl_after_finished;
mod work_queue;

#[cfg(test)]
pub mod fake_transport;
#[cfg(test)]
mod runner_tests;
#[cfg(test)]
mod simulation;

pub use pod_garbage_collector::{Capacity, CapacitySource};
pub use storage::replacement;

use coracle_client::Client;
use queue_metrics::QueueMetrics;
use runner::Controller;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Settings of the controller manager.
#[derive(Clone)]
pub struct Settings {
    /// The cluster CA's certificate.
    pub certificate_pem: String,
    /// How long a node may miss heartbeats before it counts as lost.
    pub node_monitor_grace_period: Duration,
    pub queue_metrics: Arc<QueueMetrics>,
    pub capacity: CapacitySource,
}

#[cfg(test)]
impl Settings {
    /// With the CA certificate `certificate`.
    fn test() -> Settings {
        Settings {
            certificate_pem: "certificate".to_owned(),
            node_monitor_grace_period: NODE_MONITOR_GRACE_PERIOD,
            queue_metrics: Arc::default(),
            capacity: Arc::new(|| Capacity::UNLIMITED),
        }
    }
}

/// Upstream's former default of `--node-monitor-grace-period`: four renewals of a lease.
pub const NODE_MONITOR_GRACE_PERIOD: Duration = Duration::from_secs(40);

/// All controllers.
pub fn all(settings: Settings) -> Vec<Box<dyn Controller>> {
    let certificate_pem = settings.certificate_pem;
    vec![
        Box::new(attach_detach::VolumeAttachments),
        Box::new(backups::BackupSchedules),
        Box::new(backups::BackupTurns(cron_job::CronJobs {
            time_zone: coracle_object::cron::local_time_zone::host_time_zone(),
        })),
        Box::new(backups::ClusterSchedules),
        Box::new(cluster_role_aggregation::AggregatedRoles),
        Box::new(compose::ComposeProjects),
        Box::new(cron_job::CronJobs {
            time_zone: coracle_object::cron::local_time_zone::host_time_zone(),
        }),
        Box::new(daemon_set::DaemonSets),
        Box::new(deployment::Deployments),
        Box::new(disruption::Budgets),
        Box::new(endpoints::EndpointsMirror),
        Box::new(endpoints::EndpointSlices),
        Box::new(endpoints::ServiceEndpoints),
        Box::new(garbage_collector::GarbageCollector),
        Box::new(horizontal_pod_autoscaler::Autoscalers),
        Box::new(job::Jobs),
        Box::new(job::OrphanedPods),
        Box::new(load_balancer::LoadBalancers),
        Box::new(namespace::Namespaces),
        Box::new(node::NodeHealth {
            grace: settings.node_monitor_grace_period,
        }),
        Box::new(node::NodeTaints),
        Box::new(node::PodsOfLostNodes),
        Box::new(node::TaintEviction),
        Box::new(pod_garbage_collector::FinishedPodLimit {
            capacity: settings.capacity,
        }),
        Box::new(pod_garbage_collector::PodGarbageCollector),
        Box::new(replica_set::ReplicaSets::new()),
        Box::new(replica_set::ReplicationControllers::new()),
        Box::new(resource_quota::Quotas),
        Box::new(root_ca::RootCaPublisher {
            certificate_pem: certificate_pem.clone(),
        }),
        Box::new(service_account::DefaultServiceAccounts),
        Box::new(stateful_set::StatefulSets),
        Box::new(storage::Claims),
        Box::new(storage::EphemeralVolumes),
        Box::new(storage::ReplicatedClaims),
        Box::new(storage::ReplicatedVolumes),
        Box::new(storage::UnusedClaims),
        Box::new(storage::Volumes),
        Box::new(replacement::VolumeReplacements),
        Box::new(token_secret::TokenSecrets { certificate_pem }),
        Box::new(ttl_after_finished::TtlAfterFinished),
    ]
}

/// Runs all controllers until `stop`.
pub async fn run(client: Client, settings: Settings, stop: CancellationToken) {
    let metrics = settings.queue_metrics.clone();
    tokio::select! {
        () = runner::run(client.clone(), all(settings), metrics, stop) => {}
        () = storage_migration::run(&client) => {}
    }
}
