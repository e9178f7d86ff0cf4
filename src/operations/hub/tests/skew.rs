//! A site that is older than the previous release.

use super::lab::{Cluster, until};
use super::proxy_lab::{OWNER, ProxyLab, request, text};
use coracle_hub_api::Access;
use coracle_hub_api::overview::problems;
use coracle_hub_api::report::{ApplicationState, Report, Verdict};
use coracle_records::skew::OLDEST_PEER;

#[tokio::test]
async fn an_outdated_site_is_refused_until_it_has_upgraded() {
    let mut hub = ProxyLab::start().await;
    let cluster = Cluster::start().await;
    let site = hub.add_site("shop", Access::Admin, &cluster).await;
    let oldest = OLDEST_PEER.to_string();
    let advice = format!("upgrade it to {oldest} first");

    for (version, is_refused) in [("0.0.1", true), (oldest.as_str(), false)] {
        site.agent.reports().send_replace(Some(Report {
            verdict: Verdict::Well,
            versions: vec![version.to_owned()],
            application: Some(ApplicationState::Working),
            ..Report::default()
        }));
        let stored = || hub.lab.hubs[0].site("shop")?.status.report.clone();
        until("the report", || {
            stored().is_some_and(|report| report.versions == [version])
        })
        .await;

        let report = stored().unwrap();
        assert_eq!(report.is_well(), !is_refused);
        assert_eq!(
            report.application_state() == ApplicationState::Unproven,
            is_refused
        );

        let causes = problems::causes(&hub.lab.hubs[0].site("shop").unwrap(), None);
        let is_named = format!("{causes:?}").contains(&advice);
        assert_eq!(is_named, is_refused);

        let response = hub.send(OWNER, "shop", request("GET /api")).await;
        assert_eq!(response.status().is_success(), !is_refused);
        assert_eq!(text(response).await.unwrap().contains(&advice), is_refused);
    }
}
