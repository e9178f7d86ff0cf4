//! Shows a rolling update without failed requests.

use super::objects::{self, DEPLOYMENT, GREETINGS, SERVERS};
use super::pods::{self, Pods};
use super::progress::ProgressLines;
use super::traffic::{self, CLIENTS, Counts};
use super::{Server, print_line};
use k8s_openapi::api::core::v1::Pod;
use std::cell::RefCell;
use std::time::Duration;

/// How often the request counter is printed.
const COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// # Errors
/// The update does not finish, or a request failed.
pub async fn show(server: &Server) -> Result<(), anyhow::Error> {
    print_line(&format!(
        "\nRolling update to a new greeting, while {CLIENTS} clients send requests\nto the ready endpoints of service/{DEPLOYMENT}:"
    ));
    let counts = RefCell::new(Counts::default());
    let work = async {
        server.apply(&objects::deployment(GREETINGS[1])).await?;
        wait_until_updated(server, &counts).await
    };
    traffic::run_during(&server.session.client, DEPLOYMENT, &counts, work).await?;
    let counts = counts.into_inner();
    let line = counts.text();
    if let Some(first) = counts.first_failure {
        anyhow::bail!("{line}; first failure: {first}");
    }
    let [old, new] = counts.answered;
    anyhow::ensure!(
        old > 0 && new > 0,
        "{line}, but one of the two revisions answered no request"
    );
    let [before, after] = GREETINGS;
    print_line(&format!("{line} ({old} × {before}, {new} × {after})."));
    Ok(())
}

/// Waits until all pods are new and the old ones are gone.
async fn wait_until_updated(
    server: &Server,
    counts: &RefCell<Counts>,
) -> Result<(), anyhow::Error> {
    let board = RefCell::new(ProgressLines::new());
    let rolled = pods::wait_for(
        &server.session.client,
        "the Deployment was not updated",
        |pods| {
            let census = RolloutState::of(pods);
            let mut board = board.borrow_mut();
            board.show("pods", &census.text(), census.is_complete());
            Ok(census.is_complete().then_some(()))
        },
    );
    let counting = async {
        loop {
            board.borrow_mut().count(&counts.borrow().text());
            tokio::time::sleep(COUNT_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        done = rolled => done,
        () = counting => Ok(()),
    }
}

/// The Deployment's pods by greeting (old, new).
#[derive(Debug, Default, PartialEq, Eq)]
struct RolloutState([PodCounts; 2]);

#[derive(Debug, Default, PartialEq, Eq)]
struct PodCounts {
    ready: usize,
    starting: usize,
    terminating: usize,
}

impl RolloutState {
    fn of(pods: &Pods) -> RolloutState {
        let mut census = RolloutState::default();
        for pod in pods
            .values()
            .filter(|pod| pods::has_app_label(pod, DEPLOYMENT))
        {
            let [old, new] = &mut census.0;
            let group = if has_greeting(pod, GREETINGS[1]) {
                new
            } else {
                old
            };
            if pod.metadata.deletion_timestamp.is_some() {
                group.terminating += 1;
            } else if pods::is_ready(pod) {
                group.ready += 1;
            } else {
                group.starting += 1;
            }
        }
        census
    }

    fn is_complete(&self) -> bool {
        let [old, new] = &self.0;
        *old == PodCounts::default() && new.ready == SERVERS[0].1
    }

    fn text(&self) -> String {
        let [old, new] = &self.0;
        let group = |name: &str, group: &PodCounts| {
            let more = [(group.starting, "starting"), (group.terminating, "ending")];
            let more = more.iter().filter(|(count, _)| *count > 0);
            let more: String = more
                .map(|(count, does)| format!(" + {count} {does}"))
                .collect();
            format!("{name} {} ready{more}", group.ready)
        };
        format!("{}, {}", group("old:", old), group("new:", new))
    }
}

fn has_greeting(pod: &Pod, greeting: &str) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables
        .any(|variable| variable.name == "GREETING" && variable.value.as_deref() == Some(greeting))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pods(all: &[(usize, bool, bool)]) -> Pods {
        let pod = |(greeting, ready, ending): &(usize, bool, bool)| {
            let mut object = objects::deployment(GREETINGS[*greeting])["spec"]["template"].clone();
            object["status"] = json!({
                "phase": "Running",
                "containerStatuses": [{"name": "hello", "ready": ready, "restartCount": 0, "image": "", "imageID": ""}],
            });
            if *ending {
                object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            }
            serde_json::from_value::<Pod>(object).unwrap()
        };
        let named = |(number, it)| (format!("hello-{number}"), pod(it));
        all.iter().enumerate().map(named).collect()
    }

    #[test]
    fn update_completes_when_only_new_pods_are_left() {
        let new = (1, true, false);
        for (all, rolled, text) in [
            (
                vec![(0, true, false), (0, true, true), (1, false, false)],
                false,
                "old: 1 ready + 1 ending, new: 0 ready + 1 starting",
            ),
            (
                vec![new, new, new, (0, true, true)],
                false,
                "old: 0 ready + 1 ending, new: 3 ready",
            ),
            (vec![new, new, new], true, "old: 0 ready, new: 3 ready"),
        ] {
            let census = RolloutState::of(&pods(&all));
            assert_eq!(
                (census.is_complete(), census.text().as_str()),
                (rolled, text)
            );
        }
    }
}
