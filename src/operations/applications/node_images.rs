//! Lists and pulls a node's images through its kubelet.

use axum::body::Body;
use coracle_client::{Client, ClientError, Lines, encode_segment};
use coracle_object::json_fields::text;
use coracle_oci::{Image, Progress};
use http::{Method, header};
use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Without a registry, another node's image of that name will do.
    Fetch,
    /// Without a registry, only an imported image will do.
    Update,
}

pub fn path(node: &str) -> String {
    format!("/api/v1/nodes/{}/proxy/images", encode_segment(node))
}

/// `images` is a node's [`path`], here and below.
pub async fn list(client: &Client, images: &str) -> Result<Vec<Image>, ClientError> {
    let answer = client.send_value(Method::GET, images, None).await?;
    serde_json::from_value(answer)
        .map_err(|cause| ClientError::Decode(format!("the list of images: {cause}")))
}

pub async fn start_pull(
    client: &Client,
    images: &str,
    reference: &str,
    purpose: Purpose,
    credentials: Option<&Value>,
) -> Result<Lines, anyhow::Error> {
    let mut query = vec![("reference", reference)];
    query.extend((purpose == Purpose::Update).then_some(("update", "true")));
    let query = (form_urlencoded::Serializer::new(String::new()).extend_pairs(query)).finish();
    let body = credentials.map_or_else(Body::empty, |login| Body::from(login.to_string()));

    let request = http::Request::post(format!("{images}/pull?{query}"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(body)?;
    Ok(Lines::new(client.request(request).await?.into_body()))
}

/// Passes on the progress of a pull or an import. Fails if the answer ends before the image is complete.
pub async fn read_progress(
    mut lines: Lines,
    mut show: impl FnMut(Progress),
) -> Result<(), anyhow::Error> {
    let mut done = false;
    while let Some(line) = lines.next().await {
        let progress = read_line(&line?)?;
        done |= matches!(progress, Progress::Done { .. });
        show(progress);
    }
    anyhow::ensure!(
        done,
        "the connection to the node ended before the image was complete"
    );
    Ok(())
}

/// Decodes one line of the node's answer; fails if it reports an error.
fn read_line(line: &[u8]) -> Result<Progress, anyhow::Error> {
    let value: Value = serde_json::from_slice(line)
        .map_err(|cause| ClientError::Decode(format!("progress: {cause}")))?;
    if text(&value, "/phase") == "error" {
        anyhow::bail!(
            "{}",
            value
                .get("message")
                .and_then(Value::as_str)
                .unwrap_or("the node gave no reason")
        );
    }
    Ok(serde_json::from_value(value)
        .map_err(|cause| ClientError::Decode(format!("progress: {cause}")))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_progress_are_read() {
        assert!(matches!(
            read_line(br#"{"phase":"layer","digest":"sha256:a","done_bytes":1,"total_bytes":2}"#),
            Ok(Progress::Layer { .. })
        ));
        let error = read_line(br#"{"phase":"error","message":"no such image"}"#).unwrap_err();
        assert_eq!(error.to_string(), "no such image");
        assert!(read_line(b"x").is_err());
        assert!(read_line(br#"{"phase":"dancing"}"#).is_err());
    }
}
