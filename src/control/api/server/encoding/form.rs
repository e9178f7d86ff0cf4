//! Writes objects and lists in the form that the client asked for.

use super::chunk_pool::ChunkPool;
use super::negotiate::Form;
use super::{encode, gzip};
use crate::Api;
use crate::kinds::objects::managed_fields;
use crate::kinds::{Kind, table};
use crate::server::authz::node_limits::foreign_pods::{PodReader, visible};
use crate::server::budgets::stored::decode_for_table;
use crate::server::discovery;
use crate::server::request::call::Call;
use crate::server::request::query::Query;
use crate::status::{ApiError, ApiResult, json_response};
use crate::stored::decode_stored;
use axum::body::Body;
use bytes::Bytes;
use coracle_object::json_fields::{Fields, FieldsMut};
use futures::StreamExt;
use http::Response;
use serde_json::{Value, json};
use table::IncludeObject;

/// How much of each object a Table row contains.
pub fn include_object(query: &Query) -> ApiResult<IncludeObject> {
    Ok(match query.text("includeObject") {
        None | Some("Metadata") => IncludeObject::Metadata,
        Some("None") => IncludeObject::None,
        Some("Object") => IncludeObject::Object,
        Some(other) => {
            return Err(ApiError::bad_request(format!(
                "includeObject: Unsupported value: {other:?}: supported values: \"None\", \"Metadata\", \"Object\""
            )));
        }
    })
}

/// One object.
pub fn object(
    kind: &Kind,
    form: Form,
    query: &Query,
    code: u16,
    json: Bytes,
) -> ApiResult<Response<Body>> {
    Ok(match form {
        Form::Json | Form::WithoutManagedFields | Form::Discovery => {
            let json = to_version(kind, &json)?.unwrap_or(json);
            json_response(code, managed_fields::for_client(json, form == Form::Json))
        }
        Form::Table => {
            let value = decode_row(kind, &json)?;
            let metadata = json!({"resourceVersion": value.field(["metadata", "resourceVersion"])});
            let rows = table(kind, &[value], metadata, include_object(query)?, true);
            json_response(code, rows.to_string())
        }
        Form::Metadata => json_response(code, partial(&json)?),
    })
}

impl Api {
    /// The answer to a request for a stored object. Metadata is the same in all versions, apart from what a webhook does
    /// to labels and annotations, and must be there for the garbage collector without a webhook.
    pub(crate) async fn object_response(
        &self,
        call: &Call<'_>,
        code: u16,
        json: Bytes,
    ) -> ApiResult<Response<Body>> {
        let form = call.form()?;
        let mut json = visible(PodReader::of(call).as_ref(), json)?;
        if form != Form::Metadata {
            json = self.converted(call.requested_kind, json).await?;
        }
        object(call.requested_kind, form, &call.query, code, json)
    }
}

/// Converts a stored object to the version of `kind`. `None`: it is that version already.
pub fn to_version(kind: &Kind, json: &[u8]) -> ApiResult<Option<Bytes>> {
    let differs = match kind.strategy.custom() {
        Some(custom) => custom.differs(json),
        None => kind.strategy.alternate_of().is_some(),
    };
    if !differs {
        return Ok(None);
    }
    let object = kind.from_stored(decode_stored(json)?);
    Ok(Some(encode::as_stored(&object)))
}

/// Decodes a stored object for its row in a Table, whose cells show defaults too.
pub fn decode_row(kind: &Kind, json: &[u8]) -> ApiResult<Value> {
    let mut object = decode_for_table(json)?;
    if let Some(custom) = kind.strategy.custom() {
        custom.normalize(&mut object);
    }
    Ok(object)
}

/// A Table of stored objects. Columns are computed from the stored version; the rows contain the kind's own version.
pub fn table(
    kind: &Kind,
    objects: &[Value],
    metadata: Value,
    include: IncludeObject,
    headers: bool,
) -> Value {
    let now = coracle_object::clock::now().as_second();
    let custom = kind.strategy.custom();
    let mut table = custom
        .and_then(|custom| {
            custom.with(|version| table::custom(version, objects, include, headers, now))
        })
        .unwrap_or_else(|| table::table(kind.columns, objects, Value::Null, include, headers, now));
    table.set("metadata", metadata);
    let rows = table.field_mut("rows").as_array_mut().into_iter().flatten();
    for (row, object) in rows.zip(objects) {
        let Some(shown) = row.get_mut("object").filter(|shown| !shown.is_null()) else {
            continue;
        };
        managed_fields::expand_from(object, shown);
        if include == IncludeObject::Object {
            *shown = kind.from_stored(shown.take());
        }
    }
    table
}

/// The `PartialObjectMetadata` of a stored object.
pub fn partial(json: &[u8]) -> ApiResult<Vec<u8>> {
    let mut partial = Vec::with_capacity(1024);
    write_partial(json, true, &mut partial)?;
    Ok(partial)
}

/// Adds the `PartialObjectMetadata` of a stored object.
pub fn write_partial(json: &[u8], with_managers: bool, into: &mut Vec<u8>) -> ApiResult<()> {
    into.extend_from_slice(
        br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#,
    );
    managed_fields::write_metadata(json, with_managers, into)
        .ok_or_else(|| ApiError::internal("a stored object has no metadata"))?;
    into.push(b'}');
    Ok(())
}

/// Adds the row that `kubectl get` asks for. Only the cells need the decoded `object`; the metadata is copied from `json`.
fn write_metadata_row(
    kind: &Kind,
    object: &Value,
    json: &[u8],
    into: &mut Vec<u8>,
) -> ApiResult<()> {
    let now = coracle_object::clock::now().as_second();
    let cells = kind
        .strategy
        .custom()
        .and_then(|custom| custom.with(|version| table::custom_cells(version, object, now)))
        .unwrap_or_else(|| table::cells(kind.columns, object, now));
    into.extend_from_slice(br#"{"cells":"#);
    encode::push(into, &cells);

    // `decode_for_table` drops owners that are too large.
    let with_managers = object
        .field(["metadata", managed_fields::STORED])
        .is_string();
    into.extend_from_slice(br#","object":"#);
    write_partial(json, with_managers, into)?;
    into.push(b'}');
    Ok(())
}

/// Bytes of a list that are sent together, and the room for the item that exceeds them.
const CHUNK_BYTES: usize = 48 * 1024;
const CHUNK_CAPACITY: usize = 64 * 1024;

/// The stored objects of a list. They may be read only while it is sent.
pub struct Items {
    /// Their length, as far as they were read already.
    pub bytes: usize,
    pub objects: Box<dyn Iterator<Item = ApiResult<Bytes>> + Send>,
}

impl FromIterator<Bytes> for Items {
    fn from_iter<I: IntoIterator<Item = Bytes>>(objects: I) -> Items {
        let objects = Vec::from_iter(objects);
        Items {
            bytes: objects.iter().map(Bytes::len).sum(),
            objects: Box::new(objects.into_iter().map(Ok)),
        }
    }
}

/// A list of stored objects.
pub fn list(kind: &'static Kind, form: Form, metadata: Value, items: Items) -> Response<Body> {
    let mut head = discovery::list_head(kind);
    head.set("metadata", metadata);
    let mut writer = managed_fields::ItemWriter::default();
    stream_list(&head, "items", items, move |item, chunk| {
        let converted = to_version(kind, item)?;
        let item = converted.as_deref().unwrap_or(item);
        if form == Form::Json {
            writer.write(item, chunk);
        } else {
            managed_fields::write(item, false, chunk);
        }
        Ok(())
    })
}

/// A Table of stored objects. Only one is decoded at a time: 500 decoded pods would take 60 MiB.
pub fn stream_table(
    kind: &'static Kind,
    items: Items,
    metadata: Value,
    include: IncludeObject,
) -> Response<Body> {
    let mut head = table(kind, &[], metadata, include, true);
    if let Some(head) = head.as_object_mut() {
        head.shift_remove("rows");
    }
    stream_list(&head, "rows", items, move |item, chunk| {
        match decode_row(kind, item) {
            Ok(object)
                if include == IncludeObject::Metadata && object.field("metadata").is_object() =>
            {
                write_metadata_row(kind, &object, item, chunk)?;
            }
            Ok(object) => {
                let table = table(kind, &[object], Value::Null, include, false);
                if let Some(row) = table.pointer("/rows/0") {
                    encode::push(chunk, row);
                }
            }
            // It must not hide the others.
            Err(error) => tracing::error!(
                "left an object out of a list, because it cannot be decoded: {}",
                error.message
            ),
        }
        Ok(())
    })
}

/// A list that is written while it is sent. `head` has all its fields but `field`, to which `write` adds each item, or
/// nothing.
pub fn stream_list(
    head: &Value,
    field: &str,
    items: Items,
    mut write: impl FnMut(&[u8], &mut Vec<u8>) -> ApiResult<()> + Send + 'static,
) -> Response<Body> {
    let mut head = head.to_string();
    // The head is an object with at least one field; the items go before its closing brace.
    head.pop();
    head.extend([",\"", field, "\":["]);
    let Items { bytes, mut objects } = items;
    let mut head = Some(head.into_bytes());
    let mut pool = ChunkPool::default();
    let mut is_first = true;
    let mut has_ended = false;

    let chunks = std::iter::from_fn(move || {
        if has_ended {
            return None;
        }

        let mut chunk = head.take().unwrap_or_else(|| pool.take());
        chunk.reserve(CHUNK_CAPACITY.min(2 * bytes));
        while chunk.len() < CHUNK_BYTES {
            let Some(item) = objects.next() else {
                chunk.extend_from_slice(b"]}");
                has_ended = true;
                return Some(Ok(Bytes::from(chunk)));
            };
            let end = chunk.len();
            if !is_first {
                chunk.push(b',');
            }
            let start = chunk.len();
            if let Err(error) = item.and_then(|item| write(&item, &mut chunk)) {
                has_ended = true;
                return Some(Err(error.message));
            }
            if chunk.len() == start {
                chunk.truncate(end);
            } else {
                is_first = false;
            }
        }
        Some(Ok(pool.freeze(chunk)))
    });

    // The pause lets each chunk be sent before the next is written, so that all use the same memory, and lets other
    // requests run.
    let chunks = futures::stream::iter(chunks).then(async |chunk| {
        if chunk.as_ref().is_ok_and(|chunk| chunk.len() >= CHUNK_BYTES) {
            tokio::task::yield_now().await;
        }
        chunk
    });
    let body = Body::from_stream(chunks);
    gzip::mark_by_size(bytes, json_response(200, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streamed_rows_equal_those_of_decoded_objects() {
        // Its columns have no age, which could change in between.
        let kind = discovery::find(
            crate::kinds::all(),
            "rbac.authorization.k8s.io",
            "v1",
            "roles",
        )
        .unwrap();
        let role = json!({"kind": "Role", "apiVersion": kind.api_version(), "rules": [],
            "metadata": {"name": "a", "resourceVersion": "7", "annotations": {"a": "}\""}}});
        let mut objects = vec![role.clone()];
        for owners in [
            "Um;;;1;A(C(.:a;))D(#name=a,port=~80;);",
            "Am\n;v2;status;;:%22;;",
            "damaged",
        ] {
            let mut owned = role.clone();
            owned.set(["metadata", managed_fields::STORED], owners);
            objects.push(owned);
        }

        for include in [
            IncludeObject::None,
            IncludeObject::Metadata,
            IncludeObject::Object,
        ] {
            let items = objects.iter().map(encode::as_stored).collect();
            let body = stream_table(kind, items, json!({}), include).into_body();
            let streamed = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            assert_eq!(
                decode_stored(&streamed).unwrap(),
                table(kind, &objects, json!({}), include, true)
            );
        }
    }
}
