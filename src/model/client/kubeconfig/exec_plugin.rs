//! Runs a kubeconfig's credential plugin, such as kubelogin. It runs once for each command.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins>

use super::Endpoint;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::documents::or_default;
use coracle_object::json_fields::{FieldsMut, text};
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// On Windows many plugins are batch files, and the standard library adds only `.exe`.
const PROGRAM_SUFFIXES: &[&str] = if cfg!(windows) {
    &["", ".cmd", ".bat"]
} else {
    &[""]
};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Plugin {
    pub command: PathBuf,
    api_version: String,
    #[serde(deserialize_with = "or_default")]
    args: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    env: Vec<Variable>,
    install_hint: String,
    interactive_mode: String,
    provide_cluster_info: bool,
}

#[derive(Debug, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

impl Plugin {
    /// The `user` of a kubeconfig that runs this plugin.
    pub fn to_user(&self) -> Value {
        let variable =
            |variable: &Variable| json!({"name": variable.name, "value": variable.value});
        let env: Vec<Value> = self.env.iter().map(variable).collect();
        json!({"exec": {
            "apiVersion": self.api_version, "command": self.command.to_string_lossy(), "args": self.args, "env": env,
            "installHint": self.install_hint, "interactiveMode": self.interactive_mode,
            "provideClusterInfo": self.provide_cluster_info,
        }})
    }

    /// Gives `endpoint` the token or the certificate that the plugin prints.
    pub fn sign_in(&self, endpoint: &mut Endpoint) -> Result<(), String> {
        let is_interactive = self.interactive_mode != "Never" && io::stdin().is_terminal();
        if self.interactive_mode == "Always" && !is_interactive {
            return Err("it needs a terminal".to_owned());
        }
        let mut info = json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": is_interactive}});
        if self.provide_cluster_info {
            let authority = endpoint
                .certificate_authority
                .as_ref()
                .map(|pem| STANDARD.encode(pem));
            info.set(
                ["spec", "cluster"],
                json!({"server": endpoint.server, "certificate-authority-data": authority}),
            );
        }
        let child = self.spawn(&info, is_interactive);
        let child = child.map_err(|error| match error.kind() {
            ErrorKind::NotFound => format!("it is not installed. {}", self.install_hint)
                .trim_end()
                .to_owned(),
            _ => error.to_string(),
        })?;
        let credential: Value = serde_json::from_slice(&output(child)?)
            .map_err(|error| format!("its output is not JSON: {error}"))?;
        let field = |name: &str| {
            Some(text(&credential, &format!("/status/{name}")).to_owned())
                .filter(|text| !text.is_empty())
        };
        endpoint.token = field("token");
        endpoint.client_certificate = field("clientCertificateData")
            .map(String::into_bytes)
            .zip(field("clientKeyData").map(String::into_bytes));
        if text(&credential, "/apiVersion") != self.api_version
            || endpoint.token.is_none() && endpoint.client_certificate.is_none()
        {
            return Err(format!(
                "it printed no ExecCredential of {} with a token or a certificate",
                self.api_version
            ));
        }
        Ok(())
    }

    fn spawn(&self, info: &Value, is_interactive: bool) -> io::Result<Child> {
        for suffix in PROGRAM_SUFFIXES {
            let mut program = self.command.clone().into_os_string();
            program.push(suffix);
            let variables = self.env.iter();

            let spawned = Command::new(program)
                .args(&self.args)
                .envs(variables.map(|variable| (&variable.name, &variable.value)))
                .env("KUBERNETES_EXEC_INFO", info.to_string())
                .stdin(if is_interactive {
                    Stdio::inherit()
                } else {
                    Stdio::null()
                })
                .stdout(Stdio::piped())
                .spawn();
            if let Some(child) = coracle_host::if_found(spawned)? {
                return Ok(child);
            }
        }
        Err(ErrorKind::NotFound.into())
    }
}

/// What a plugin prints, if it succeeds.
fn output(mut child: Child) -> Result<Vec<u8>, String> {
    let mut output = Vec::new();
    let pipe = child.stdout.take().ok_or("it has no output")?;
    let read = match pipe.take(OUTPUT_BYTES_MAX + 1).read_to_end(&mut output) {
        Ok(length) if length as u64 <= OUTPUT_BYTES_MAX => Ok(output),
        Ok(_) => Err("it prints more than 1 MiB".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    if read.is_err() {
        let _ = child.kill();
    }
    let status = child.wait().map_err(|error| error.to_string())?;
    let output = read?;
    if !status.success() {
        return Err(status.to_string());
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_has_a_limit() {
        let length = |script: &str| {
            let child = Command::new("sh")
                .args(["-c", script])
                .stdout(Stdio::piped())
                .spawn();
            output(child.unwrap()).map(|output| output.len())
        };
        assert_eq!(length("head -c 1M /dev/zero"), Ok(1 << 20));
        assert_eq!(
            length("head -c 2M /dev/zero").unwrap_err(),
            "it prints more than 1 MiB"
        );
        assert_eq!(length("exit 3").unwrap_err(), "exit status: 3");
    }
}
