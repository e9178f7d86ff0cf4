//! TXT records through version 4 of Cloudflare's API.

use super::Zone;
use crate::error::DnsError;
use crate::record::TxtRecord;
use crate::settings::Cloudflare;
use coracle_client::encode_segment;
use coracle_client::outside::{self, Client, OutsideError};
use coracle_object::json_fields::Fields;
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A page of 100 records has less than half of this.
const BODY_BYTES_MAX: usize = 256 << 10;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn string<'a>(object: &'a Value, key: &str) -> &'a str {
    object.field(key).as_str().unwrap_or_default()
}

fn records_path(txt: &TxtRecord) -> String {
    format!("zones/{}/dns_records", encode_segment(&txt.zone))
}

impl Cloudflare {
    /// Returns the response's `result`.
    async fn call(
        &self,
        http: &Client,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, DnsError> {
        let url = format!("{}/{path}", self.api.trim_end_matches('/'));
        let mut request = http
            .request(method, url)
            .bearer_auth(&self.token)
            .timeout(REQUEST_TIMEOUT);
        if let Some(body) = body {
            request = request
                .header(CONTENT_TYPE, "application/json")
                .body(body.to_string());
        }

        let failed = |error: OutsideError| DnsError::Cloudflare(error.to_string());
        let response = outside::send(request).await.map_err(failed)?;
        let status = response.status();
        let bytes = outside::read_body(response, BODY_BYTES_MAX)
            .await
            .map_err(failed)?;
        let answer: Value = serde_json::from_slice(&bytes)
            .map_err(|_| DnsError::Cloudflare(format!("{status}, without JSON")))?;

        if !status.is_success() || answer.field("success") == false {
            let messages: Vec<_> = items(answer.field("errors"))
                .map(|error| string(error, "message"))
                .collect();
            return Err(DnsError::Cloudflare(format!(
                "{status}: {}",
                messages.join("; ")
            )));
        }
        Ok(answer.field("result").clone())
    }

    /// The account's zone with exactly this name.
    pub(super) async fn zone(&self, http: &Client, name: &str) -> Result<Option<Zone>, DnsError> {
        let zones = self
            .call(
                http,
                Method::GET,
                &format!("zones?name={}", encode_segment(name)),
                None,
            )
            .await?;
        let found = items(&zones).max_by_key(|zone| zone.field("status") == "active");
        Ok(found.map(|zone| Zone {
            id: string(zone, "id").to_owned(),
            name_servers: items(zone.field("name_servers"))
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        }))
    }

    /// The ID of the record with this name and value.
    async fn find(&self, http: &Client, txt: &TxtRecord) -> Result<Option<String>, DnsError> {
        let path = format!(
            "{}?type=TXT&name={}",
            records_path(txt),
            encode_segment(&txt.name)
        );
        let records = self.call(http, Method::GET, &path, None).await?;
        let found =
            items(&records).find(|record| string(record, "content").trim_matches('"') == txt.value);
        Ok(found.map(|record| string(record, "id").to_owned()))
    }

    pub(super) async fn add(&self, http: &Client, txt: &TxtRecord) -> Result<(), DnsError> {
        if self.find(http, txt).await?.is_none() {
            let content = format!("\"{}\"", txt.value);
            let record = json!({"type": "TXT", "name": txt.name, "content": content, "ttl": super::TTL_SECONDS});
            self.call(http, Method::POST, &records_path(txt), Some(record))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&self, http: &Client, txt: &TxtRecord) -> Result<(), DnsError> {
        if let Some(id) = self.find(http, txt).await? {
            let path = format!("{}/{}", records_path(txt), encode_segment(&id));
            self.call(http, Method::DELETE, &path, None).await?;
        }
        Ok(())
    }
}
