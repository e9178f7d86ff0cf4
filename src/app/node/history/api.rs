//! `/coracle/history`: asks the nodes, merges their answers, and leaves out what the user may not read.

use crate::operations::api_error;
use axum::body::Body;
use coracle_api::User;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_client::{Client, ClientError, object_path};
use coracle_diagnosis::gather::fetch;
use coracle_diagnosis::history::ask_nodes;
use coracle_executor::Rights;
use coracle_history::access::{Access, Reach};
use coracle_history::query::{Query, Selection};
use coracle_object::json_fields::text;
use coracle_orders::plan::Right;
use http::{Method, Request, Response};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Each holds the answers of all nodes in memory.
const READERS_MAX: usize = 2;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct HistoryApi {
    /// It may read everything. It reads what this server knows, so it needs no quorum.
    client: Client,
    permits: Arc<Semaphore>,
}

impl HistoryApi {
    pub fn new(client: Client) -> HistoryApi {
        HistoryApi {
            client: client.with_cached_reads(),
            permits: Arc::new(Semaphore::new(READERS_MAX)),
        }
    }

    pub async fn answer(self, request: Request<Body>) -> ApiResult<Response<Body>> {
        let (head, _) = request.into_parts();
        if head.method != Method::GET {
            return Err(ApiError::method_not_allowed());
        }
        let user: &User = head.extensions.get().ok_or_else(ApiError::unauthorized)?;
        let query = Query::parse(head.uri.query().unwrap_or_default())
            .map_err(|error| ApiError::bad_request(error.to_string()))?;

        let failed = |error: ClientError| api_error(error.into());
        let access = self.access(user, &query.selection).await.map_err(failed)?;
        require(user, &query.selection, &access)?;

        let _permit = (timeout(PERMIT_TIMEOUT, self.permits.acquire()).await).map_err(|_| {
            ApiError::too_many_requests("others are reading the history; try again later")
        })?;
        let slots = access.narrow(query.at(coracle_object::clock::now().as_second()));
        let Some(mut report) = ask_nodes(&self.client, slots).await.map_err(failed)? else {
            let node = query.selection.node.unwrap_or_default();
            return Err(ApiError::bad_request(format!("there is no node {node}")));
        };

        access.restrict(&query.selection, &mut report);
        let json = coracle_containment::block_in_place(|| serde_json::to_string(&report));
        Ok(json_response(
            200,
            json.map_err(|error| ApiError::internal(error.to_string()))?,
        ))
    }

    async fn access(&self, user: &User, selection: &Selection) -> Result<Access, ClientError> {
        let mut rights = Rights::of(&self.client, user);
        let namespace = selection.namespace.as_deref();
        Ok(Access {
            workloads: self.reach(&mut rights, "list", "pods", namespace).await?,
            logs: self
                .reach(&mut rights, "get", "pods/log", namespace)
                .await?,
            nodes: rights.has(&Right::new("get", "nodes", "")).await?,
            status: rights.may_get_path("/coracle/status").await?,
        })
    }

    async fn reach(
        &self,
        rights: &mut Rights<'_>,
        verb: &str,
        resource: &str,
        namespace: Option<&str>,
    ) -> Result<Reach, ClientError> {
        if rights.has(&Right::new(verb, resource, "")).await? {
            return Ok(Reach::Everything);
        }
        let Some(namespace) = namespace else {
            return Ok(Reach::Nothing);
        };
        if !rights.has(&Right::new(verb, resource, namespace)).await? {
            return Ok(Reach::Nothing);
        }

        let path = object_path("", "v1", "namespaces", None, Some(namespace), None);
        let object = fetch(&self.client, &path, &[]).await?;
        Ok(Reach::Namespace(text(&object, "/metadata/uid").to_owned()))
    }
}

/// Refuses a query of which the user may see nothing.
fn require(user: &User, selection: &Selection, access: &Access) -> ApiResult<()> {
    let has_workloads = access.workloads != Reach::Nothing;
    let lacking = match (&selection.node, &selection.namespace) {
        (Some(_), _) if !access.nodes => Right::new("get", "nodes", ""),
        (_, Some(namespace)) if !has_workloads => Right::new("list", "pods", namespace),
        (_, None) if !has_workloads && !access.nodes => Right::new("list", "pods", ""),
        _ => return Ok(()),
    };
    Err(ApiError::forbidden(format!(
        "User {:?} cannot read this history, which needs the right to {lacking}",
        user.name
    )))
}
