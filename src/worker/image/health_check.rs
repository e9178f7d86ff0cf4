//! An image's `HEALTHCHECK`. Only Compose services use it, so it is read on demand from the image's stored documents.

use super::Images;
use super::documents::Documents;
use coracle_oci::digest::Digest;
use coracle_oci::{Image, ImageError, manifest};
use serde::Deserialize;
use std::time::Duration;

/// `None`: the image leaves the value to the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCheck {
    pub command: Vec<String>,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub retries: Option<u64>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
}

#[derive(Deserialize)]
struct Configuration {
    config: Option<ExecutionConfig>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecutionConfig {
    healthcheck: Option<HealthConfig>,
    shell: Option<Vec<String>>,
}

/// Times are in nanoseconds, and 0 means the default.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthConfig {
    test: Option<Vec<String>>,
    interval: Option<u64>,
    timeout: Option<u64>,
    retries: Option<u64>,
    start_period: Option<u64>,
    start_interval: Option<u64>,
}

impl Images {
    /// Fails if the image's configuration is malformed, or was not stored with it.
    pub fn health_check(&self, image: &Image) -> Result<Option<HealthCheck>, ImageError> {
        if image.config == super::hello::config() {
            return Ok(None);
        }
        let what = format!("configuration of image {}", image.id);
        let offer = self.offers.read(&image.id).unwrap_or_default();
        match Documents::new(offer.documents).get(&Digest::parse(&image.id, &what)?) {
            Some(text) => parse(text, &what),
            None => Err(ImageError::Malformed {
                what,
                why: "it is not stored on this node".to_owned(),
            }),
        }
    }
}

fn parse(text: &str, what: &str) -> Result<Option<HealthCheck>, ImageError> {
    let configuration: Configuration = manifest::parse(text.as_bytes(), what)?;
    let Some(ExecutionConfig {
        healthcheck: Some(check),
        shell,
    }) = configuration.config
    else {
        return Ok(None);
    };

    let command = match check.test.as_deref().unwrap_or_default() {
        [form, command @ ..] if form == "CMD" && !command.is_empty() => command.to_vec(),
        [form, script @ ..] if form == "CMD-SHELL" => {
            let shell = shell.filter(|shell| !shell.is_empty());
            let shell = shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
            [shell.as_slice(), script].concat()
        }
        _ => return Ok(None),
    };
    let stated = |value: Option<u64>| value.filter(|value| *value > 0);
    Ok(Some(HealthCheck {
        command,
        interval: stated(check.interval).map(Duration::from_nanos),
        timeout: stated(check.timeout).map(Duration::from_nanos),
        retries: stated(check.retries),
        start_period: stated(check.start_period).map(Duration::from_nanos),
        start_interval: stated(check.start_interval).map(Duration::from_nanos),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_form_of_a_test_gives_its_command() {
        for (test, shell, expected) in [
            (json!(["CMD", "a", "b"]), json!(null), Some("a|b")),
            (
                json!(["CMD-SHELL", "a b"]),
                json!(null),
                Some("/bin/sh|-c|a b"),
            ),
            (
                json!(["CMD-SHELL", "a"]),
                json!(["bash", "-ec"]),
                Some("bash|-ec|a"),
            ),
            (json!(["NONE"]), json!(null), None),
            (json!(null), json!(null), None),
        ] {
            let text =
                json!({"config": {"Healthcheck": {"Test": test}, "Shell": shell}}).to_string();
            let command = parse(&text, "it")
                .unwrap()
                .map(|check| check.command.join("|"));
            assert_eq!(command.as_deref(), expected, "{text}");
        }
    }
}
