//! The steps of the demo.

use super::objects::{self, DEPLOYMENT, PORT};
use super::pods::Pods;
use super::{Server, data, http, job, pods, print_line, update};
use anyhow::Context;
use std::net::SocketAddr;
use std::path::Path;

pub async fn show(kubeconfig: &Path) -> Result<(), anyhow::Error> {
    let server = Server::connect(kubeconfig).await?;
    let client = &server.session.client;
    print_line("Applying a Deployment, a StatefulSet with volumes, a DaemonSet and a CronJob …");
    for object in objects::all() {
        server.apply(&object).await?;
    }
    let all = pods::wait_until_ready(client).await?;
    print_line("\nRunning pods:");
    print_line(pods::table(&all).trim_end());
    let url = format!("http://{}/", web_server_address(&all)?);
    let page = http::fetch(web_server_address(&all)?, "/").await;
    let page = page.with_context(|| format!("cannot fetch {url}"))?;
    print_line(&format!("\nThe page at {url}:\n{}", page.trim_end()));
    update::show(&server).await?;
    data::show(&server).await?;
    job::show(&server).await?;
    let all = pods::wait_until_still_ready(client).await?;
    let url = format!("http://{}/", web_server_address(&all)?);
    print_line(&format!(
        "\nTry it yourself, in another terminal:\n  export KUBECONFIG={}\n  kubectl get all -o wide\n  curl {url}",
        kubeconfig.display()
    ));
    Ok(())
}

/// The address of a web server.
fn web_server_address(all: &Pods) -> Result<SocketAddr, anyhow::Error> {
    let mut servers = all
        .values()
        .filter(|pod| pods::has_app_label(pod, DEPLOYMENT));
    pods::socket_address(servers.next().context("there is no web server")?, PORT)
}
