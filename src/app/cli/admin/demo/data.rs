//! Shows that a deleted pod of a StatefulSet is recreated with the same name and volume.

use super::objects::{PORT, STATEFUL_SET};
use super::{Server, http, pods, print_line};
use anyhow::Context;
use coracle_client::DeleteParams;
use k8s_openapi::api::core::v1::Pod;

/// # Errors
/// The pod is not recreated, or its volume has lost the data.
pub async fn show(server: &Server) -> Result<(), anyhow::Error> {
    let name = format!("{STATEFUL_SET}-0");
    let client = &server.session.client;
    let pod: Pod = client.get(Some(&server.session.namespace), &name).await?;
    let before = starts(&pod).await?;
    print_line(&format!(
        "\nDeleting pod/{name}, which counts its starts in a file on its volume …"
    ));
    let params = DeleteParams {
        precondition_uid: pod.metadata.uid.clone(),
        ..DeleteParams::default()
    };
    client
        .delete::<Pod>(Some(&server.session.namespace), &name, &params)
        .await?;
    let problem = format!("pod {name} was not recreated");
    let back = pods::wait_for(client, &problem, |pods| {
        let back = pods
            .get(&name)
            .filter(|back| back.metadata.uid != pod.metadata.uid && pods::is_ready(back));
        Ok(back.cloned())
    })
    .await?;
    let after = starts(&back).await?;
    anyhow::ensure!(
        after > before,
        "pod {name} counted {before} starts before it was deleted and {after} afterwards: its volume has lost the data"
    );
    print_line(&format!(
        "pod/{name} is back, start {after} after start {before}: its data was kept."
    ));
    Ok(())
}

async fn starts(pod: &Pod) -> Result<u64, anyhow::Error> {
    let name = pods::name(pod);
    let address = pods::socket_address(pod, PORT)?;
    let page = http::fetch(address, "/").await.context(name.clone())?;
    parse_starts(&page)
        .with_context(|| format!("the page of {name} has no count of starts:\n{page}"))
}

fn parse_starts(page: &str) -> Option<u64> {
    let mut lines = page.lines();
    lines.find_map(|line| line.strip_prefix("starts:")?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::parse_starts;

    #[test]
    fn starts_are_parsed() {
        assert_eq!(parse_starts("Hello\npath:    /\nstarts:  12\n"), Some(12));
        assert_eq!(parse_starts("Hello\npath:    /\n"), None);
    }
}
