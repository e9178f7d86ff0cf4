//! `coracle console`: prints a link, also as a QR code, that signs a browser in to the console.

mod account;
mod devices;

use crate::local_node;
use account::Account;
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coracle_client::{Client, ClientError, encode_segment, object_path, verified_tls};
use coracle_kubectl::connect::{ClientArgs, send};
use coracle_kubectl::print::output;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_kubectl::{Outcome, terminal};
use coracle_object::json_fields::{list, text};
use coracle_object::time::human_duration;
use coracle_records::node::API_SERVICE;
use data_encoding::HEXLOWER;
use http::{Method, Uri};
use qrcode::{Color, EcLevel, QrCode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;
use tokio::net::TcpStream;

#[derive(Debug, clap::Args)]
pub struct ConsoleArgs {
    #[command(subcommand)]
    command: Option<Command>,
    /// Allow everything; without it, the link may only read, and sees no Secrets. With `-n`, both hold for that
    /// namespace alone.
    #[arg(long)]
    admin: bool,
    /// Keep the browser that opens the link signed in, under this name. Without it, a link lasts 15 minutes.
    #[arg(long, value_name = "NAME", value_parser = devices::parse_name)]
    device: Option<String>,
    /// How long the device stays signed in, at most 365d.
    #[arg(long, value_name = "DURATION", default_value = "30d", requires = "device", value_parser = devices::parse_lifetime)]
    ttl: i64,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the devices that stay signed in.
    Devices(TableArgs),
    /// Sign a device out at once.
    Revoke {
        /// The name that `--device` has given it.
        #[arg(value_name = "NAME", value_parser = devices::parse_name)]
        name: String,
    },
}

const NAMESPACE: &str = "kube-system";
const LIFETIME_SECONDS: i64 = 15 * 60;
/// How long to wait for the node whose certificate is shown.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Far longer than a cluster with a quorum needs.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// More addresses help nobody.
const ADDRESSES_MAX: usize = 5;

pub async fn run(args: ConsoleArgs, client: ClientArgs) -> Outcome {
    let Some(command) = &args.command else {
        return print_link(&args, &client).await;
    };
    anyhow::ensure!(
        !args.admin && args.device.is_none(),
        "--admin and --device apply only to a new link"
    );

    let session = client.connect()?;
    match command {
        Command::Devices(table) => devices::list(&session.client, table).await?,
        Command::Revoke { name } => devices::revoke(&session.client, name).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn print_link(args: &ConsoleArgs, client: &ClientArgs) -> Outcome {
    let server: Uri = client.endpoint()?.server.parse()?;
    anyhow::ensure!(
        !server.path().contains(coracle_hub_api::site::SITES),
        "a hub does not pass on a site's console: use `coracle status` with this kubeconfig, or `coracle console` with the hub's and open the site there"
    );

    let session = client.connect()?;
    let account = Account {
        is_admin: args.admin,
        namespace: client.namespace.as_deref(),
    };
    if let Some(namespace) = account.namespace {
        let path = object_path("", "v1", "namespaces", None, Some(namespace), None);
        // The node's own copy, which needs no quorum.
        let path = format!("{path}?resourceVersion=0");
        session.client.send_value(Method::GET, &path, None).await?;
    }
    // The user's own token has no such limits.
    let may_use_own_token = !args.admin && account.namespace.is_none();

    let credential = if let Some(name) = &args.device {
        let token = device_token(&session.client, name, account, args.ttl).await;
        format!(
            "device={}",
            token.context("cannot create a token for the device")?
        )
    } else {
        let spec = json!({"expirationSeconds": LIFETIME_SECONDS});
        let token = match token(&session.client, account, spec).await {
            Err(error) if error.code() == Some(403) && may_use_own_token => {
                return own_link(client);
            }
            token => token.context("cannot create a token for the console")?,
        };
        pack(&token).map_or_else(|| format!("token={token}"), |short| format!("t={short}"))
    };
    let nodes = session
        .client
        .send_value(Method::GET, "/api/v1/nodes?resourceVersion=0", None)
        .await
        .unwrap_or_default();
    let here = local_node::name(&client.data_dir);
    let api_address = api_address(&session.client).await;
    let host = server.host().unwrap_or_default();
    let addresses = addresses(&nodes, here.as_deref(), host, api_address);
    let (address, others) = addresses
        .split_first()
        .context("no node has an address yet: try again when one is Ready")?;
    let port = server.port_u16().unwrap_or(443);
    let link = format!("https://{address}:{port}/console/#{credential}");
    println!("{link}");
    let Some((columns, _)) = terminal::size() else {
        return Ok(ExitCode::SUCCESS);
    };
    match qr_code(&link, usize::from(columns)) {
        // `println!` would escape its colours.
        Some(code) => output::write_bytes(format!("\n{code}\n").as_bytes()),
        None => println!("\nFor a QR code, make this window wider."),
    }
    let rights = account.describe_rights();
    let lifetime = args.device.as_ref().map_or_else(
        || "It signs you in for 15 minutes".to_owned(),
        |name| {
            format!(
                "Whoever has it is signed in for {}, or until `coracle console revoke {name}`",
                human_duration(args.ttl)
            )
        },
    );
    println!(
        "Open the link, or scan the code with a phone in the same network. {lifetime}.\n{rights}."
    );
    if !others.is_empty() {
        println!(
            "It also works with the address of another node: {}",
            others.join(", ")
        );
    }
    let authority = session.certificate_authority.unwrap_or_default();
    if let Some(fingerprint) = fingerprint(address, port, &authority).await {
        println!(
            "\nThe browser does not know the cluster's certificate authority, so it warns you first. Continue if the\ncertificate has this SHA-256 fingerprint:\n{fingerprint}"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// For a user who may not create tokens. The browser signs in with the kubeconfig's credentials, and gains no rights.
fn own_link(client: &ClientArgs) -> Outcome {
    let endpoint = client.endpoint()?;
    let address = format!("{}/console/", endpoint.server.trim_end_matches('/'));

    if let Some(token) = endpoint.token {
        println!("{address}#token={}", encode_segment(&token));
        eprintln!(
            "The link contains your own token, because you may not create one. Do not pass it on."
        );
    } else {
        println!("{address}");
        eprintln!(
            "You may not create a token. Paste one there, or import your client certificate into the browser:"
        );
        eprintln!("  openssl pkcs12 -export -in CERTIFICATE -inkey KEY -out console.p12");
    }
    Ok(ExitCode::SUCCESS)
}

async fn device_token(
    client: &Client,
    name: &str,
    account: Account<'_>,
    seconds: i64,
) -> Result<String, anyhow::Error> {
    let secret = devices::register(client, name, &account.name(), seconds).await?;
    let spec = json!({"expirationSeconds": seconds, "boundObjectRef": secret});
    let token = token(client, account, spec).await;
    if token.is_err() {
        // If this fails too, the device is listed without a token, and can be revoked.
        let _ = devices::remove(client, name).await;
    }
    Ok(token?)
}

/// A token of the console's service account, which gets its rights first.
async fn token(client: &Client, account: Account<'_>, spec: Value) -> Result<String, ClientError> {
    let writing = async {
        for (path, object) in account.objects() {
            let query = [
                ("fieldManager", "coracle".to_owned()),
                ("force", "true".to_owned()),
            ];
            let content = ("application/apply-patch+yaml", &object);
            send(client, Method::PATCH, &path, &query, content).await?;
        }
        Ok(())
    };
    // Without a quorum nothing can be written, but an account from earlier still gets a token.
    let written = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
    let failure = written.ok().and_then(Result::err);
    let request =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    let name = account.name();
    let path = object_path(
        "",
        "v1",
        "serviceaccounts",
        Some(NAMESPACE),
        Some(&name),
        Some("token"),
    );
    let content = Some(("application/json", &request));
    let answer = client.send_value(Method::POST, &path, content).await;
    let answer = answer.map_err(|error| failure.unwrap_or(error))?;
    Ok(text(&answer, "/status/token").to_owned())
}

/// The address of `--api-address`, which outlives each board. Without it, the link still works while its node does.
async fn api_address(client: &Client) -> Option<IpAddr> {
    let path = object_path(
        "",
        "v1",
        "services",
        Some(NAMESPACE),
        Some(API_SERVICE),
        None,
    );
    let path = format!("{path}?resourceVersion=0");
    let service = client.send_value(Method::GET, &path, None).await.ok()?;
    text(&service, "/status/loadBalancer/ingress/0/ip")
        .parse()
        .ok()
}

/// Hosts for the link, the best first. `server` is the host that this command uses, and `here` the node on this host.
fn addresses(
    nodes: &Value,
    here: Option<&str>,
    server: &str,
    api_address: Option<IpAddr>,
) -> Vec<String> {
    let server = server.trim_matches(['[', ']']);
    let address: Option<IpAddr> = server.parse().ok();
    let only_here =
        server == "localhost" || address.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let mut found = Vec::new();
    if !only_here && !server.is_empty() {
        found.push(server.to_owned());
    }
    found.extend(api_address.map(|address| address.to_string()));
    let mut nodes: Vec<&Value> = list(nodes, "/items").iter().collect();
    nodes.sort_by_key(|node| Some(text(node, "/metadata/name")) != here);
    for node in nodes {
        let all = list(node, "/status/addresses").iter();
        let internal = all.filter(|address| text(address, "/type") == "InternalIP");
        found.extend(internal.map(|address| text(address, "/address").to_owned()));
    }
    let mut unique = Vec::new();
    for host in found {
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        if !unique.contains(&host) {
            unique.push(host);
        }
    }
    unique.truncate(ADDRESSES_MAX);
    unique
}

/// Shortens a token to what differs between tokens, because small QR codes are easier to scan. `unpack` in
/// `console/pages/session.js` rebuilds it. `None`: the token has another form.
fn pack(token: &str) -> Option<String> {
    let mut parts = token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part));
    let (header, claims) = (parts.next()?.ok()?, parts.next()?.ok()?);
    let signature = parts.next()?.ok()?;
    let header: Value = serde_json::from_slice(&header).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    let account = text(&claims, "/kubernetes.io/serviceaccount/name");
    let mut bytes = URL_SAFE_NO_PAD.decode(text(&header, "/kid")).ok()?;
    for id in ["/kubernetes.io/serviceaccount/uid", "/jti"] {
        bytes.extend(id_bytes(text(&claims, id))?);
    }
    bytes.extend(
        u32::try_from(claims.get("iat").and_then(Value::as_i64)?)
            .ok()?
            .to_be_bytes(),
    );
    bytes.extend(signature);
    let packed = format!("{account}.{}", URL_SAFE_NO_PAD.encode(&bytes));
    (unpack(&packed)? == token).then_some(packed)
}

/// Rebuilds a token, as the page does.
fn unpack(packed: &str) -> Option<String> {
    const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
    let (account, rest) = packed.split_once('.')?;
    let bytes = URL_SAFE_NO_PAD.decode(rest).ok()?;
    let (key, rest) = bytes.split_at_checked(32)?;
    let (uid, rest) = rest.split_at_checked(16)?;
    let (id, rest) = rest.split_at_checked(16)?;
    let (issued, signature) = rest.split_at_checked(4)?;
    let issued = i64::from(u32::from_be_bytes(issued.try_into().ok()?));
    let header = json!({"alg": "ES256", "kid": URL_SAFE_NO_PAD.encode(key)});
    let claims = json!({
        "aud": [ISSUER], "exp": issued + LIFETIME_SECONDS, "iat": issued, "iss": ISSUER, "jti": id_text(id),
        "kubernetes.io": {"namespace": NAMESPACE, "serviceaccount": {"name": account, "uid": id_text(uid)}},
        "nbf": issued, "sub": format!("system:serviceaccount:{NAMESPACE}:{account}"),
    });
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    Some(format!(
        "{}.{}.{}",
        part(header),
        part(claims),
        URL_SAFE_NO_PAD.encode(signature)
    ))
}

/// The bytes of a UUID.
fn id_bytes(id: &str) -> Option<Vec<u8>> {
    let number = u128::from_str_radix(&id.replace('-', ""), 16).ok()?;
    Some(number.to_be_bytes().to_vec())
}

fn id_text(bytes: &[u8]) -> String {
    let digits = HEXLOWER.encode(bytes);
    let parts =
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| digits.get(part).unwrap_or_default());
    parts.join("-")
}

/// The code as lines of text, dark on light whatever the terminal's colours are. `None`: it is wider than `columns`.
fn qr_code(link: &str, columns: usize) -> Option<String> {
    /// Scanners need some light around the code.
    const MARGIN: i32 = 2;
    let code = QrCode::with_error_correction_level(link, EcLevel::L).ok()?;
    let width = i32::try_from(code.width()).ok()?;
    let edge = width + MARGIN;
    if usize::try_from(edge + MARGIN).ok()? > columns {
        return None;
    }
    let colors = code.to_colors();
    let is_dark = |x: i32, y: i32| {
        let inside = (0..width).contains(&x) && (0..width).contains(&y);
        let index = usize::try_from(y * width + x).unwrap_or_default();
        inside && colors.get(index) == Some(&Color::Dark)
    };
    let mut text = String::new();
    // Each character shows two rows.
    for y in (-MARGIN..edge).step_by(2) {
        text.push_str("\x1b[30;47m");
        text.extend(
            (-MARGIN..edge).map(|x| match (is_dark(x, y), is_dark(x, y + 1)) {
                (true, true) => '█',
                (true, false) => '▀',
                (false, true) => '▄',
                (false, false) => ' ',
            }),
        );
        text.push_str("\x1b[0m\n");
    }
    Some(text)
}

/// The fingerprint of the certificate at an address, as browsers show it. `None`: nobody answers there, or with a
/// certificate that is not the cluster's.
async fn fingerprint(host: &str, port: u16, authority: &[u8]) -> Option<String> {
    let host = host.trim_matches(['[', ']']);
    let connecting = async {
        let stream = TcpStream::connect((host, port)).await.ok()?;
        verified_tls::connect(host, stream, authority, None)
            .await
            .ok()
    };
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting)
        .await
        .ok()??;
    let certificate = stream.get_ref().1.peer_certificates()?.first()?;
    let digest = Sha256::digest(certificate);
    let bytes: Vec<String> = digest.iter().map(|byte| format!("{byte:02X}")).collect();
    Some(bytes.join(":"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_addresses_that_phones_reach() {
        let node = |name: &str, address: &str| {
            json!({
                "metadata": {"name": name},
                "status": {"addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}]},
            })
        };
        let nodes = json!({"items": [node("a", "192.0.2.1"), node("b", "192.0.2.2"), node("c", "2001:db8::3")]});
        for (here, server, expected) in [
            (Some("b"), "127.0.0.1", "192.0.2.2 192.0.2.1 [2001:db8::3]"),
            (None, "[::1]", "192.0.2.1 192.0.2.2 [2001:db8::3]"),
            (None, "192.0.2.2", "192.0.2.2 192.0.2.1 [2001:db8::3]"),
            (
                None,
                "boards.example",
                "boards.example 192.0.2.1 192.0.2.2 [2001:db8::3]",
            ),
        ] {
            assert_eq!(
                addresses(&nodes, here, server, None).join(" "),
                expected,
                "{server}"
            );
        }
        assert!(addresses(&Value::Null, None, "localhost", None).is_empty());

        let with_failover = addresses(&nodes, Some("b"), "127.0.0.1", "192.0.2.9".parse().ok());
        assert_eq!(with_failover[..2], ["192.0.2.9", "192.0.2.2"]);
    }

    #[test]
    fn tokens_are_shortened_only_if_the_page_can_rebuild_them() {
        let bytes: Vec<u8> = (0..132).collect();
        let packed = format!("console.{}", URL_SAFE_NO_PAD.encode(&bytes));
        let token = unpack(&packed).unwrap();
        assert_eq!(pack(&token), Some(packed));
        // Valid for another time, or bound to a pod.
        let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
        let claims = URL_SAFE_NO_PAD.decode(&parts[1]).unwrap();
        let claims = String::from_utf8(claims)
            .unwrap()
            .replace("\"exp\":", "\"exp\":1");
        parts[1] = URL_SAFE_NO_PAD.encode(claims);
        assert_eq!(pack(&parts.join(".")), None);
        assert_eq!(pack("a.b.c"), None);
    }

    #[test]
    fn the_code_fits_a_narrow_terminal() {
        let link = format!(
            "https://192.168.100.100:6443/console/#t=console.{}",
            "a".repeat(176)
        );
        let code = qr_code(&link, 80).unwrap();
        assert!(code.lines().count() <= 30, "{code}");
        assert_eq!(qr_code(&link, 40), None);
    }
}
