//! The place of a claim's backups and what opens it: from a client's options, and else from the claim's schedule.

use crate::objects::{IMAGE, Objects};
use crate::origin::Candidates;
use crate::repository::{LOCATION, Repository, without_credentials};
use anyhow::ensure;
use coracle_orders::volume::Place;
use coracle_records::backup_location::flat_location;
use coracle_records::cluster_backup::{Access, CERTIFICATES, Key};
use std::collections::BTreeMap;

const FORMER_LOCATION: &str = "FORMER_REPOSITORY";
pub const PASSWORD: &str = "RESTIC_PASSWORD";
pub const PROXIES: [&str; 2] = ["HTTP_PROXY", "HTTPS_PROXY"];
/// The variables that are passed on from the command's environment, each with the kind of repository that needs it.
pub const CREDENTIALS: [(&str, &str); 5] = [
    ("AWS_ACCESS_KEY_ID", "s3:"),
    ("AWS_SECRET_ACCESS_KEY", "s3:"),
    ("AWS_DEFAULT_REGION", "s3:"),
    ("RESTIC_REST_USERNAME", "rest:"),
    ("RESTIC_REST_PASSWORD", "rest:"),
];
/// These also match credentials that a person has added to the Secret.
const CREDENTIAL_PREFIXES: [&str; 2] = ["AWS_", "RESTIC_REST_"];

/// Whether the value of this variable of restic opens something.
pub fn is_secret(variable: &str) -> bool {
    let mut words = ["PASSWORD", "KEY", "SECRET", "TOKEN"].iter();
    words.any(|word| variable.contains(word))
}

/// Changes what the options name, and keeps the rest.
pub fn apply(
    place: &Place,
    mut repository: Repository,
    namespace: &str,
    claim: &str,
) -> Result<Repository, anyhow::Error> {
    if let Some(base) = &place.repository {
        move_to(&mut repository, base, &place.credentials, namespace, claim)?;
    }
    if let Some(password) = &place.password {
        repository.set(PASSWORD, password);
    }
    ensure!(
        repository.get(LOCATION).is_some() && repository.get(PASSWORD).is_some(),
        "claim {claim} has no schedule of backups that names its repository; give --repository and --password-file"
    );

    for (option, value) in [
        ("--proxy", &place.proxy),
        ("--ca-file", &place.certificates),
    ] {
        ensure!(
            repository.location.directory.is_none() || value.as_ref().is_none_or(String::is_empty),
            "{option} is for a repository on a server"
        );
    }
    if let Some(proxy) = &place.proxy {
        set_proxy(&mut repository, proxy);
    }
    if let Some(certificates) = &place.certificates {
        set_certificates(&mut repository, certificates);
    }
    match place.image.as_deref() {
        Some("") => IMAGE.clone_into(&mut repository.location.image),
        Some(image) => image.clone_into(&mut repository.location.image),
        None => {}
    }
    Ok(repository)
}

/// The namespace and the name of the claim that was backed up. `of` is NAME or NAMESPACE/NAME.
pub fn original<'a>(namespace: &'a str, claim: &'a str, of: Option<&'a str>) -> (&'a str, &'a str) {
    let of = of.unwrap_or(claim);
    of.split_once('/').unwrap_or((namespace, of))
}

/// The repositories that may have the backups.
pub async fn candidates(
    objects: Objects<'_>,
    place: &Place,
    claim: &str,
    of: Option<&str>,
) -> Result<Candidates, anyhow::Error> {
    let (namespace, claim) = original(objects.namespace, claim, of);
    if let (Some(base), Some(password)) = (&place.repository, &place.password) {
        let own = apply(place, Repository::default(), namespace, claim)?;
        // The options may also name the repository of a whole cluster.
        let access = Access {
            repository: base.clone(),
            key: Key::of_password(password),
            variables: shared_variables(&own),
        };
        let of_cluster = Repository::of_access(&access, &own.location.image, namespace, claim);
        return Ok(Candidates::named(objects, own, Some(of_cluster)).await?);
    }

    let of_original = Objects {
        namespace,
        ..objects
    };
    let stored = Repository::of_claim(of_original, claim).await?;
    if stored.is_of_cluster {
        ensure!(
            place.repository.is_none() && place.password.is_none(),
            "claim {claim} has no schedule of its own, so give both --repository and --password-file, or neither"
        );
        ensure!(
            place.proxy.is_none() && place.certificates.is_none(),
            "the cluster's backups take --proxy and --ca-file only from `coracle backup`, or with --repository and --password-file"
        );
    } else {
        ensure!(
            namespace == objects.namespace,
            "a claim of another namespace needs --repository and --password-file"
        );
    }
    Ok(Candidates::stored(apply(place, stored, namespace, claim)?))
}

/// The variables that do not depend on the claim.
pub fn shared_variables(repository: &Repository) -> BTreeMap<String, String> {
    let mut variables = repository.variables();
    for name in [PASSWORD, LOCATION, FORMER_LOCATION] {
        variables.remove(name);
    }
    variables
}

fn move_to(
    repository: &mut Repository,
    base: &str,
    credentials: &BTreeMap<String, String>,
    namespace: &str,
    claim: &str,
) -> Result<(), anyhow::Error> {
    let is_directory = base.starts_with('/');
    ensure!(
        is_directory || base.starts_with("s3:") || base.starts_with("rest:"),
        "--repository must begin with s3:, rest: or /"
    );

    // A credential goes only to the server that it was given for.
    if repository
        .get(LOCATION)
        .is_none_or(|old| server(&old) != server(base))
    {
        for name in repository.variables().keys() {
            if CREDENTIAL_PREFIXES
                .iter()
                .any(|prefix| name.starts_with(prefix))
            {
                repository.set(name, "");
            }
        }
    }
    repository.set(FORMER_LOCATION, "");
    repository.location.directory = is_directory.then(|| base.to_owned());
    if is_directory {
        repository.set(LOCATION, &format!("/repository/{namespace}/{claim}"));
        set_proxy(repository, "");
        set_certificates(repository, "");
        return Ok(());
    }

    let base = base.trim_end_matches('/');
    let nested = format!("{base}/{namespace}/{claim}");
    match flat_location(base, namespace, claim) {
        // Other servers of that protocol accept any path, so an earlier release may have made the repository there.
        Some(flat) => {
            repository.set(LOCATION, &flat);
            repository.set(FORMER_LOCATION, &nested);
        }
        None => repository.set(LOCATION, &nested),
    }
    for (name, kind) in CREDENTIALS {
        if let Some(value) = credentials.get(name).filter(|_| base.starts_with(kind)) {
            repository.set(name, value);
        }
    }
    Ok(())
}

fn set_proxy(repository: &mut Repository, proxy: &str) {
    for name in PROXIES {
        repository.set(name, proxy);
    }
}

fn set_certificates(repository: &mut Repository, certificates: &str) {
    let path = if certificates.is_empty() {
        ""
    } else {
        "/cache/ca.pem"
    };
    repository.set(CERTIFICATES, certificates);
    repository.set("RESTIC_CACERT", path);
}

/// The scheme, host and port of a repository's URL.
fn server(url: &str) -> String {
    let url = without_credentials(url);
    let (scheme, address) = url.split_once("://").unwrap_or(("", &url));
    format!(
        "{scheme}://{}",
        address.split('/').next().unwrap_or_default()
    )
}
