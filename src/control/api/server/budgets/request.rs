//! Charges a write for the memory that it will take: its body, the stored object, and all copies of both.
//!
//! A request waits for its estimate before it decodes anything. Decoders and admission raise the charge, which is a
//! task-local value, if the object turns out larger; that fails at once if there is no room.

use super::pool::{Claim, Class};
use super::{LARGE_AGE_MAX, stored};
use crate::Api;
use crate::kinds::Kind;
use crate::server::custom_kinds;
use crate::server::request::body::{self, BODY_BYTES_MAX};
use crate::server::request::call::Call;
use crate::server::verbs::apply;
use crate::status::{ApiError, ApiResult};
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use coracle_object::footprint::Footprint;
use coracle_schema::protobuf;
use futures::StreamExt;
use http::Method;
use serde_json::Value;
use std::cell::RefCell;
use std::time::Duration;

/// How long a request waits for memory before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The cost up to which a request is small. The status of a node or pod takes about half of it.
pub(super) const SMALL_BYTES_MAX: u64 = 1 << 20;

/// Bodies up to this size arrive without a charge; the seats of flow control limit their number.
const UNCHARGED_BODY_BYTES_MAX: usize = 32 << 10;

/// Copies of an object's text in a write: the body, decoded values, the transaction, the log entry and the response.
pub(super) const TEXT_COPIES: u64 = 6;

/// The peak memory of a write in multiples of [`Footprint::structure`], as measured. Most of it is sets of fields.
#[derive(Debug, Clone, Copy)]
pub(super) struct Copies {
    pub body: u64,
    pub stored: u64,
}

impl Copies {
    pub(super) fn of(kind: &Kind, applies: bool) -> Copies {
        // The schemas of a definition are owned as one field.
        let (body, stored) = match (custom_kinds::is_definition(kind), applies) {
            (true, _) => (5, 4),
            (false, true) => (10, 13),
            (false, false) => (6, 8),
        };
        Copies { body, stored }
    }

    fn cost(self, body: Footprint) -> u64 {
        body.text * TEXT_COPIES + body.structure * self.body
    }
}

tokio::task_local! {
    static CHARGE: RefCell<Charge>;
}

/// The memory of one request.
pub(crate) struct Charge {
    api: Api,
    claim: Claim,
    copies: Copies,
    /// The cost of the stored object.
    stored: u64,
    /// Why a decoder was stopped.
    refusal: Option<ApiError>,
}

impl Charge {
    /// Runs the request's handler.
    pub(crate) async fn scope<T>(self, handler: impl Future<Output = T>) -> T {
        CHARGE.scope(RefCell::new(self), handler).await
    }

    /// The class of a request of this cost and the pool's capacity, unless it can never fit.
    fn classify(&self, bytes: u64) -> ApiResult<(Class, u64)> {
        let (class, age_max) = if bytes <= SMALL_BYTES_MAX {
            (Class::Small, Duration::MAX)
        } else {
            (Class::Large, LARGE_AGE_MAX)
        };
        let limits = self.api.inner.budgets.own(age_max);
        let bytes_max = limits.request_bytes_max();
        if bytes > bytes_max {
            return Err(ApiError::too_costly("the request", bytes, bytes_max));
        }
        Ok((class, limits.handling_bytes()))
    }

    fn grow(&mut self, bytes: u64) -> ApiResult<()> {
        if bytes <= self.claim.bytes() {
            return Ok(());
        }
        let (class, capacity) = self.classify(bytes)?;
        let fits = self.claim.try_grow(bytes, class, capacity);
        fits.then_some(()).ok_or_else(|| self.claim.refuse())
    }
}

/// Raises the running request's charge to what `bytes` returns. Reads and background tasks have no charge.
fn raise(bytes: impl FnOnce(&Charge) -> u64) -> ApiResult<()> {
    let raised = CHARGE.try_with(|charge| {
        let bytes = bytes(&charge.borrow());
        charge.borrow_mut().grow(bytes)
    });
    raised.unwrap_or(Ok(()))
}

/// Charges an object after defaults, a patch or admission have added to it.
pub(crate) fn charge_object(object: &Value) -> ApiResult<()> {
    raise(|charge| charge.copies.cost(Footprint::of_value(object)))
}

/// Charges memory that the estimate does not include, such as what is sent to a webhook and its answer.
pub(crate) fn charge_more(bytes: u64) -> ApiResult<()> {
    raise(|charge| charge.claim.bytes() + bytes)
}

/// For the decoders of YAML and protobuf: charges the body as far as it is decoded.
pub(crate) fn allow(body: Footprint) -> bool {
    let Err(error) = raise(|charge| charge.stored + charge.copies.cost(body)) else {
        return true;
    };
    let _ = CHARGE.try_with(|charge| charge.borrow_mut().refusal = Some(error));
    false
}

/// The error of a decoder: why [`allow`] stopped it, or else `problem`.
pub(crate) fn refusal_or(problem: ApiError) -> ApiError {
    let refusal = CHARGE.try_with(|charge| charge.borrow_mut().refusal.take());
    refusal.ok().flatten().unwrap_or(problem)
}

/// An empty claim of the running request's user.
pub(super) fn sibling_claim() -> Option<Claim> {
    CHARGE
        .try_with(|charge| charge.borrow().claim.sibling())
        .ok()
}

/// The cost of a body: exact for JSON, and a first guess for the formats whose decoders call [`allow`].
fn body_cost(media_type: &str, body: &[u8], copies: Copies, bytes_max: u64) -> u64 {
    /// Structure per byte of an ordinary object.
    const DENSITY: u64 = 12;
    let text = body.len() as u64;
    let guess = copies.cost(Footprint {
        text,
        structure: text * DENSITY,
    });
    let is_json = || body.starts_with(b"{") && body::check_json_syntax(body).is_ok();
    match media_type {
        protobuf::MEDIA_TYPE => guess.min(text * TEXT_COPIES + bytes_max / 8),
        "application/yaml" | apply::MEDIA_TYPE if !is_json() => {
            // The parser has buffers of its own, and those for aliases do not depend on the length of the text.
            let may_have_aliases = body.contains(&b'&') && body.contains(&b'*');
            let guess = if may_have_aliases {
                guess + (24 << 20)
            } else {
                guess
            };
            guess.min(bytes_max / 2)
        }
        _ => copies.cost(Footprint::of_json(body)),
    }
}

impl Api {
    /// Reads the body of a write, and waits for the memory to handle it.
    pub(crate) async fn receive(
        &self,
        call: &Call<'_>,
        method: &Method,
        body: Body,
    ) -> ApiResult<(Bytes, Charge)> {
        let budgets = &self.inner.budgets;
        let mut arriving = budgets.arriving.claim(call.user);
        let body = self.read_charged(body, &mut arriving).await?;
        let media_type = body::media_type(call.headers);
        let copies = Copies::of(call.kind, media_type == apply::MEDIA_TYPE);
        // Deletions and evictions are charged for each object that they delete.
        let deletes =
            method == Method::DELETE || call.path.subresource.as_deref() == Some("eviction");
        let old = match call.path.name {
            Some(_) if !deletes => self.inner.store.get(&call.key()?)?,
            _ => None,
        };
        let mut charge = Charge {
            api: self.clone(),
            claim: budgets.handling.claim(call.user),
            copies,
            stored: old.map_or(0, |old| stored::change_cost(&old.json, copies)),
            refusal: None,
        };
        let age_max = if arriving.bytes() > 0 {
            LARGE_AGE_MAX
        } else {
            Duration::MAX
        };
        let bytes_max = budgets.own(age_max).request_bytes_max();
        let own = body_cost(media_type, &body, copies, bytes_max);
        let bytes = charge.stored + own;
        let classified = charge.classify(bytes);
        if classified.is_err() && media_type == "application/json" {
            // Broken JSON is no matter of size.
            body::check_json_syntax(&body)?;
        }
        let (class, capacity) = classified?;
        if !charge.claim.acquire(bytes, class, capacity, WAIT_MAX).await {
            return Err(charge.claim.refuse());
        }
        Ok((body, charge))
    }

    /// Reads a body. `claim` gets its length before more than a little of it is kept.
    async fn read_charged(&self, body: Body, claim: &mut Claim) -> ApiResult<Bytes> {
        let length = body.size_hint().exact();
        if length.is_some_and(|length| length > BODY_BYTES_MAX as u64) {
            return Err(ApiError::too_large("the request body", BODY_BYTES_MAX));
        }

        let mut chunks = body.into_data_stream();
        let reading = async {
            let (mut kept, mut received, mut has_room) = (Vec::new(), 0, true);
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|error| {
                    ApiError::bad_request(format!("the request body could not be read: {error}"))
                })?;
                received += chunk.len();
                if received > BODY_BYTES_MAX {
                    return Err(ApiError::too_large("the request body", BODY_BYTES_MAX));
                }
                if received > UNCHARGED_BODY_BYTES_MAX && has_room && claim.bytes() == 0 {
                    let bytes = length.unwrap_or(u64::MAX).min(BODY_BYTES_MAX as u64);
                    let capacity = self.inner.budgets.own(LARGE_AGE_MAX).arriving_bytes();
                    has_room = claim.acquire(bytes, Class::Large, capacity, WAIT_MAX).await;
                    if has_room {
                        kept.reserve_exact((bytes as usize).saturating_sub(kept.len()));
                    }
                }
                // A refused body is still read, because clients miss an answer that comes while they are sending.
                if has_room {
                    kept.extend_from_slice(&chunk);
                }
            }
            kept.shrink_to_fit();
            has_room.then(|| kept.into()).ok_or_else(|| claim.refuse())
        };
        body::in_time(reading).await
    }
}
