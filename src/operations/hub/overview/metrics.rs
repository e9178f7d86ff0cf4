//! The hub's metrics. No label has a site's text, so a site can neither forge series nor multiply them. Pure.

use coracle_exposition::MetricType::Gauge;
use coracle_exposition::TextEncoder;
use coracle_hub_api::overview::summary::{SiteState, SiteSummary};
use coracle_object::time::unix_seconds;

pub fn write(page: &mut TextEncoder, sites: &[SiteSummary<'_>]) {
    page.family(
        "coracle_hub_sites",
        Gauge,
        "Sites by the state that `coracle site ls` shows.",
    );
    for state in SiteState::ALL {
        let count = sites.iter().filter(|site| site.state == *state).count();
        page.sample(&[("state", state.as_str())], count);
    }

    // Anybody with a token can add pending sites.
    let approved = sites.iter().filter(|site| site.state.is_approved());
    let mut family = |name, help, value: fn(&SiteSummary<'_>) -> Option<u64>| {
        page.family(name, Gauge, help);
        for site in approved.clone() {
            if let Some(value) = value(site) {
                page.sample(&[("site", site.name)], value);
            }
        }
    };

    family(
        "coracle_hub_site_well",
        "1 if the site is connected, and reports that nobody has to act.",
        |site| Some(u64::from(site.state == SiteState::Well)),
    );
    family(
        "coracle_hub_site_connected",
        "1 if the site is connected to any server of the hub.",
        |site| site.connected.map(u64::from),
    );
    family(
        "coracle_hub_site_last_contact_timestamp_seconds",
        "The last contact with a site that is not connected.",
        |site| unix_seconds(site.last_contact?)?.try_into().ok(),
    );
    family(
        "coracle_hub_site_urgent_problems",
        "Problems for which somebody must act, by the site's last report.",
        |site| Some(site.report?.urgent_count.into()),
    );
    family("coracle_hub_site_nodes", "The site's nodes.", |site| {
        Some(site.report?.nodes.into())
    });
    family(
        "coracle_hub_site_ready_nodes",
        "The site's nodes that are ready.",
        |site| Some(site.report?.ready_nodes.into()),
    );
    family(
        "coracle_hub_site_release",
        "The number of the release that the site runs.",
        |site| Some(site.report?.release.as_ref()?.running?.number),
    );
}
