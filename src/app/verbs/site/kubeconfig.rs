//! `coracle site kubeconfig`: prints a kubeconfig that reaches a site through the hub. It has the user's own
//! credentials for the hub, so it grants nothing new.

use anyhow::ensure;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_client::kubeconfig::Endpoint;
use coracle_client::{Client, encode_segment};
use coracle_hub_api::site::{SITES, prefix};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::{document, output};
use coracle_object::json_fields::FieldsMut;
use http::Method;
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct KubeconfigArgs {
    /// Name of the site.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
}

pub async fn run(args: KubeconfigArgs, client: ClientArgs) -> Outcome {
    ensure!(
        client.impersonation.to_arguments().next().is_none(),
        "the kubeconfig would have your own credentials in spite of --as: let that user run this command"
    );
    let hub = client.endpoint()?;
    ensure!(
        !hub.server.contains(SITES),
        "the current kubeconfig is that of a site: name the hub's with --kubeconfig or --context"
    );

    let site = encode_segment(&args.name);
    check_access(&client.connect()?.client, &site).await?;

    let config = kubeconfig(&hub, &site, client.namespace.as_deref());
    output::write_bytes(document::yaml(&config)?.as_bytes());
    Ok(ExitCode::SUCCESS)
}

async fn check_access(client: &Client, site: &str) -> Result<(), anyhow::Error> {
    // A user may reach a site without the right to read its Site, so other errors are left to the next request.
    let record = client
        .send_value(Method::GET, &format!("{SITES}/{site}"), None)
        .await;
    ensure!(
        !record.is_err_and(|error| error.is_not_found()),
        "this cluster has no site {site:?}: `coracle site ls` lists the sites of a hub"
    );

    match client
        .send_value(Method::GET, &format!("{}/apis/apps", prefix(site)), None)
        .await
    {
        Ok(_) => {}
        // The file will work when the site is back.
        Err(error) if matches!(error.code(), Some(429 | 502..=504)) => {
            output::write_error(format_args!("Warning: {error}\n"));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// All entries are named `site-NAME`, so that the file can be merged with those of other sites and clusters.
fn kubeconfig(hub: &Endpoint, site: &str, namespace: Option<&str>) -> Value {
    let mut cluster = json!({"server": format!("{}{}", hub.server, prefix(site))});
    if let Some(authority) = &hub.certificate_authority {
        cluster.set("certificate-authority-data", STANDARD.encode(authority));
    }
    if let Some(name) = &hub.tls_server_name {
        cluster.set("tls-server-name", name.as_str());
    }

    let name = format!("site-{site}");
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": name,
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{"name": name, "user": user(hub)}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name, "namespace": namespace.unwrap_or("default")}}],
    })
}

fn user(hub: &Endpoint) -> Value {
    if let Some(source) = &hub.credential_source {
        return source.clone();
    }

    let mut user = json!({});
    if let Some((certificate, key)) = &hub.client_certificate {
        user.set("client-certificate-data", STANDARD.encode(certificate));
        user.set("client-key-data", STANDARD.encode(key));
    }
    if let Some(token) = &hub.token {
        user.set("token", token.as_str());
    }
    user
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_client::kubeconfig::{Sources, load};

    #[test]
    fn the_user_signs_in_as_at_the_hub() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(directory.path().join("token"), "from a file").unwrap();
        let read = |config: &Value| {
            std::fs::write(&path, config.to_string()).unwrap();
            load(
                &Sources {
                    explicit: Some(path.clone()),
                    ..Sources::default()
                },
                None,
            )
            .unwrap()
        };

        let version = "client.authentication.k8s.io/v1";
        let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "short-lived"}});
        for user in [
            json!({"token": "fixed"}),
            json!({"tokenFile": "token"}),
            json!({"client-certificate-data": "Q0VSVA==", "client-key-data": "S0VZ"}),
            json!({"exec": {"apiVersion": version, "command": "echo", "args": [credential.to_string()]}}),
        ] {
            let cluster = json!({"server": "https://hub", "tls-server-name": "h", "certificate-authority-data": "Q0E="});
            let hub = read(&json!({
                "current-context": "hub", "clusters": [{"name": "hub", "cluster": cluster}],
                "users": [{"name": "jo", "user": user}],
                "contexts": [{"name": "hub", "context": {"cluster": "hub", "user": "jo"}}],
            }));

            let config = kubeconfig(&hub, "shop", Some("till"));
            assert_eq!(config["users"][0]["user"]["token"], user["token"]);
            let expected = Endpoint {
                server: "https://hub/apis/coracle.dev/v1/sites/shop/proxy".to_owned(),
                namespace: Some("till".to_owned()),
                ..hub
            };
            assert_eq!(read(&config), expected);
        }
    }
}
