//! AWS Signature Version 4, in the `Authorization` header.
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html>

use super::http::Request;
use crate::FileId;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub struct Credentials {
    pub key_id: String,
    pub secret: String,
    pub session_token: Option<String>,
}

/// Encodes a segment of a path, or a value of a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

impl Credentials {
    /// The request's path and query must come from [`encode`], and the query must be sorted. `payload` is the body's SHA-256.
    pub fn sign(&self, request: &mut Request, payload: FileId, region: &str, now: Timestamp) {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let day = now.strftime("%Y%m%d").to_string();
        let scope = [&day, region, "s3", "aws4_request"];

        let headers = &mut request.headers;
        headers.remove("authorization");
        headers.insert("host", request.url.authority().to_owned());
        headers.insert("x-amz-content-sha256", payload.to_string());
        headers.insert("x-amz-date", time.clone());
        if let Some(token) = &self.session_token {
            headers.insert("x-amz-security-token", token.clone());
        }

        let names = headers.keys().copied().collect::<Vec<_>>().join(";");
        let lines: String = headers
            .iter()
            .map(|(name, value)| format!("{name}:{value}\n"))
            .collect();
        let canonical = format!(
            "{}\n{}\n{}\n{lines}\n{names}\n{payload}",
            request.method,
            request.url.path(),
            request.url.query().unwrap_or_default(),
        );
        let credential = scope.join("/");
        let digest = FileId::of(canonical.as_bytes());
        let text = format!("{ALGORITHM}\n{time}\n{credential}\n{digest}");

        let mut key = format!("AWS4{}", self.secret).into_bytes();
        for part in scope.into_iter().chain([text.as_str()]) {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes());
            key = tag.as_ref().to_vec();
        }
        let value = format!(
            "{ALGORITHM} Credential={}/{credential}, SignedHeaders={names}, Signature={}",
            self.key_id,
            HEXLOWER.encode(&key)
        );
        headers.insert("authorization", value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Folder;

    /// "Example: Get Bucket (List Objects)" on the page above.
    #[test]
    fn the_signature_is_that_of_the_specification() {
        let credentials = Credentials {
            key_id: "EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
        };
        let url = "https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J";
        let mut request = Request::new(http::Method::GET, url.parse().unwrap(), Folder::Chunks);
        let time = "2013-05-24T00:00:00Z".parse().unwrap();

        // A retry signs the request again.
        for _ in 0..2 {
            credentials.sign(&mut request, FileId::of(b""), "us-east-1", time);
            let value = &request.headers["authorization"];
            let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
            assert!(value.ends_with(signature), "{value}");
        }
    }
}
