//! Passes each kind of order to its crate.

use crate::Error;
use coracle_client::{Client, ClientError};
use coracle_orders::Order;
use coracle_orders::plan::Plan;
use coracle_orders::progress::Progress;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    Application(coracle_applications::Task),
    Site(Box<coracle_hub::rename::Task>),
    Volume(coracle_claims::Task),
}

/// `client` is the user's, here and below.
pub async fn plan(client: &Client, order: &Order) -> Result<Plan<Task>, Error> {
    let planned = match order {
        Order::Application(order) => {
            let planned = coracle_applications::plan(client, order).await;
            planned.map(|plan| plan.map(Task::Application))
        }
        Order::Site(order) => {
            let planned = coracle_hub::rename::plan(client, order).await;
            planned.map(|plan| plan.map(|task| Task::Site(Box::new(task))))
        }
        Order::Volume(order) => {
            let planned = coracle_claims::plan(client, order).await;
            planned.map(|plan| plan.map(Task::Volume))
        }
    };
    planned.map_err(refusal)
}

/// An error of the API keeps its code, so that the client can tell an outage from a refusal.
pub fn refusal(error: anyhow::Error) -> Error {
    let message = format!("{error:#}");
    match error.downcast::<ClientError>() {
        Ok(error) if error.is_transient() || error.code() == Some(403) => Error::Api(error),
        _ => Error::Refused(message),
    }
}

impl Task {
    /// A cancellation drops this at any point outside a shield.
    pub async fn run(&self, client: &Client, progress: &Progress) -> Result<(), anyhow::Error> {
        match self {
            Task::Application(task) => task.run(client, progress).await,
            Task::Site(task) => Box::pin(task.run(client, progress)).await,
            Task::Volume(task) => task.run(client, progress).await,
        }
    }

    /// Follows a failure or a cancellation. It can be repeated.
    pub async fn clean_up(
        &self,
        client: &Client,
        progress: &Progress,
    ) -> Result<(), anyhow::Error> {
        match self {
            Task::Application(task) => task.clean_up(client, progress).await,
            Task::Site(_) => Ok(()),
            Task::Volume(task) => task.clean_up(client, progress).await,
        }
    }
}
