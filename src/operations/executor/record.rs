//! An operation's Secret in `kube-system`. Any server writes its request and its cancellation, and the leader its status.

use crate::Error;
use crate::task::Task;
use coracle_api::User;
use coracle_client::informer::Scope;
use coracle_client::stored::NAMESPACE;
use coracle_client::{Client, ClientError, DeleteParams, ListParams, PatchType, optional};
use coracle_object::json_fields::FieldsMut;
use coracle_orders::plan::Header;
use coracle_orders::progress::Journal;
use coracle_orders::{Failure, Operation, State};
use coracle_records::generation;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The Secret is the record of an operation.
/// - On: Secret (label)
/// - Set by: A server
/// - Section: Names that Coracle sets
const LABEL: &str = "coracle.dev/operation";
/// The API protects the Secrets with this prefix, whereas anybody can set the label.
const PREFIX: &str = "coracle-operation-";
const REQUEST: &str = "request";
/// It may have a password, so it goes when the operation ends.
const TASK: &str = "task";
const STATUS: &str = "status";
const CANCELLATION: &str = "cancellation";

#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    pub header: Header,
    pub user: User,
    /// In Unix seconds of the cluster time.
    pub ordered: i64,
    /// See [`generation_id`].
    pub generation: String,
    /// The IDs of the operations that must end first.
    pub replaces: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub state: State,
    pub journal: Journal,
    /// While the state is still open, the leader cleans up.
    pub failure: Option<Failure>,
    pub ended: Option<i64>,
}

#[derive(Clone)]
pub struct Record {
    pub id: String,
    pub request: Request,
    /// `None`: the operation has ended.
    pub task: Option<Task>,
    pub status: Status,
    /// Its reason.
    pub cancellation: Option<String>,
    version: Option<String>,
}

pub fn scope() -> Scope {
    Scope {
        namespace: Some(NAMESPACE.to_owned()),
        label_selector: Some(LABEL.to_owned()),
        field_selector: None,
    }
}

/// `None`: the Secret is no record.
pub fn id_of(secret: &Secret) -> Option<&str> {
    secret.metadata.name.as_deref()?.strip_prefix(PREFIX)
}

/// Each restore and recovery changes it.
pub async fn generation_id(client: &Client) -> Result<String, ClientError> {
    let reading = client.get::<ConfigMap>(Some(generation::NAMESPACE), generation::NAME);
    let record = optional(reading.await)?.unwrap_or_default();
    Ok(generation::id(&record).unwrap_or_default().to_owned())
}

fn name(id: &str) -> String {
    format!("{PREFIX}{id}")
}

fn field<T: DeserializeOwned>(secret: &Secret, key: &str) -> Result<T, serde_json::Error> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    serde_json::from_slice(bytes.map_or(b"null", |bytes| &bytes.0))
}

async fn patch(client: &Client, id: &str, patch: Value) -> Result<(), ClientError> {
    let name = name(id);
    let patching = client.patch::<Secret>(Some(NAMESPACE), &name, None, PatchType::Merge, &patch);
    patching.await.map(drop)
}

impl Record {
    pub fn parse(id: &str, secret: &Secret) -> Result<Record, Error> {
        let damaged = |cause| {
            let name = name(id);
            Error::Damaged { name, cause }
        };
        Ok(Record {
            id: id.to_owned(),
            request: field(secret, REQUEST).map_err(damaged)?,
            task: field(secret, TASK).map_err(damaged)?,
            status: field(secret, STATUS).map_err(damaged)?,
            cancellation: field(secret, CANCELLATION).map_err(damaged)?,
            version: secret.metadata.resource_version.clone(),
        })
    }

    pub async fn find(client: &Client, id: &str) -> Result<Option<Record>, Error> {
        let secret = optional(client.get(Some(NAMESPACE), &name(id)).await)?;
        secret.map(|secret| Record::parse(id, &secret)).transpose()
    }

    /// The oldest come first. A damaged record is an error of its own.
    pub async fn list(client: &Client) -> Result<Vec<Result<Record, Error>>, ClientError> {
        let selection = ListParams {
            label_selector: Some(LABEL.to_owned()),
            ..ListParams::default()
        };
        let (secrets, _) = client.list::<Secret>(Some(NAMESPACE), &selection).await?;

        let parse = |secret: &Secret| Some(Record::parse(id_of(secret)?, secret));
        let mut records: Vec<_> = secrets.iter().filter_map(parse).collect();
        records.sort_by_key(|record| record.as_ref().ok().map(|record| record.request.ordered));
        Ok(records)
    }

    pub async fn create(client: &Client, request: &Request, task: &Task) -> Result<Record, Error> {
        let id = format!("{:010x}", rand::random::<u64>() >> 24);
        let mut secret = Secret::default();
        secret.metadata.name = Some(name(&id));
        secret.metadata.labels = Some([(LABEL.to_owned(), String::new())].into());
        let fields = [
            (REQUEST, json!(request)),
            (TASK, json!(task)),
            (STATUS, json!({})),
        ];
        let fields = fields.map(|(key, value)| (key.to_owned(), value.to_string()));
        secret.string_data = Some(fields.into());

        Record::parse(&id, &client.create(Some(NAMESPACE), &secret).await?)
    }

    pub async fn store_status(&self, client: &Client, status: &Status) -> Result<(), ClientError> {
        let mut change = json!({"stringData": {STATUS: json!(status).to_string()}});
        if status.state.has_ended() {
            change.set(["data", TASK], Value::Null);
        }
        patch(client, &self.id, change).await
    }

    pub async fn cancel(&self, client: &Client, reason: &str) -> Result<(), ClientError> {
        let change = json!({"stringData": {CANCELLATION: json!(reason).to_string()}});
        optional(patch(client, &self.id, change).await).map(drop)
    }

    /// Fails with a conflict if the record has changed since it was read.
    pub async fn delete(&self, client: &Client) -> Result<(), ClientError> {
        let options = DeleteParams {
            precondition_resource_version: self.version.clone(),
            ..DeleteParams::default()
        };
        let name = name(&self.id);
        optional((client.delete::<Secret>(Some(NAMESPACE), &name, &options)).await).map(drop)
    }

    pub fn has_ended(&self) -> bool {
        self.status.state.has_ended()
    }

    pub fn overlaps(&self, header: &Header) -> bool {
        self.operation().concerns(&header.subject, &header.scope)
    }

    /// Whether the operation of `header` must not run beside this one.
    pub fn conflicts_with(&self, header: &Header) -> bool {
        let own = &self.request.header;
        let is_repeated =
            !own.is_exclusive && own.title == header.title && self.cancellation.is_none();
        !self.has_ended() && self.overlaps(header) && !is_repeated
    }

    pub fn operation(&self) -> Operation {
        let (Request { header, .. }, status) = (&self.request, &self.status);
        let is_cancelling = self.cancellation.is_some() && !self.has_ended();
        Operation {
            id: self.id.clone(),
            title: header.title.clone(),
            subject: header.subject.clone(),
            scope: header.scope.clone(),
            is_exclusive: header.is_exclusive,
            deletes_data: header.deletes_data,
            user: self.request.user.name.clone(),
            state: if is_cancelling {
                State::Cancelling
            } else {
                status.state
            },
            since: status.ended.unwrap_or(self.request.ordered),
            parts: status.journal.parts.clone(),
            notes: status.journal.notes.clone(),
            failure: status.failure.clone(),
            result: status.journal.result().cloned(),
        }
    }
}
