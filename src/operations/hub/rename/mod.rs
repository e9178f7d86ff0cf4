//! Approves a site under another name, perhaps in place of another site. An object's name cannot change, so it gets a new Site.
//!
//! - The order names the site's key, and the preview's warnings name the other one's.
//! - A key always has a Site: the new one is created before the old one goes.
//! - Once begun, it cannot be cancelled.

mod task;

pub use task::Task;

use anyhow::{Context, anyhow, ensure};
use coracle_client::Client;
use coracle_hub_api::secrets::StateError;
use coracle_hub_api::site::all_sites;
use coracle_hub_api::{Approval, Site};
use coracle_object::names::check_label;
use coracle_orders::plan::{Header, Plan, Right};
use coracle_orders::site::Order;
use coracle_orders::{Preview, Subject};
use std::collections::BTreeSet;

const RESOURCE: &str = "sites.coracle.dev";

pub async fn plan(client: &Client, order: &Order) -> Result<Plan<Task>, anyhow::Error> {
    let sites = all_sites(client).await.map_err(|error| match error {
        StateError::Api(error) => anyhow::Error::from(error),
        other => other.into(),
    })?;
    let task = choose(order, &sites)?;

    let Order { name, new_name, .. } = order;
    let title = if order.replaces {
        format!("replacement of site {new_name} by {name}")
    } else {
        format!("renaming of site {name} to {new_name}")
    };
    let header = Header {
        title,
        subject: Subject::sites(),
        scope: BTreeSet::from([name.clone(), new_name.clone()]),
        is_exclusive: true,
        deletes_data: false,
        rights: rights(&task),
    };
    Ok(Plan {
        header,
        preview: preview(&task),
        task,
    })
}

fn choose(order: &Order, sites: &[Site]) -> Result<Task, anyhow::Error> {
    let Order { name, new_name, .. } = order;
    check_label(new_name)
        .map_err(|cause| anyhow!("{new_name:?} is no name for a site: {cause}"))?;
    let named = |name: &str| sites.iter().find(|site| site.name() == name);

    let site = named(name).with_context(|| format!("no site {name}, so nothing was changed"))?;
    ensure!(
        site.spec.key == order.key,
        "the site {name} has another key now, so nothing was changed"
    );
    site.ensure_approvable(order.force)?;

    let holder = named(new_name);
    if order.replaces {
        ensure!(
            holder.is_some_and(|holder| holder.spec.key != site.spec.key),
            "no other site is named {new_name}; `--rename {new_name}` takes that name"
        );
    } else if let Some(holder) = holder {
        ensure!(name != new_name, "the site has the name {name} already");
        ensure!(
            holder.spec.approval == Approval::Pending
                || holder.is_approved() && holder.spec.key == site.spec.key,
            "the name {new_name} belongs to another site; `--replace {new_name}` revokes that and takes its place"
        );
    }

    // The name is cut so that the whole is still a DNS label.
    let revoked_name = holder
        .filter(|_| order.replaces)
        .map(|old| format!("{new_name:.50}-old-{:.8}", old.spec.key));
    Ok(Task {
        site: site.clone(),
        new_name: new_name.clone(),
        holder: holder.cloned(),
        revoked_name,
    })
}

fn preview(task: &Task) -> Preview {
    let (site, new_name) = (&task.site, &task.new_name);
    let mut preview = Preview {
        steps: vec![format!(
            "Site {}, with the key {}, is approved as {new_name}.",
            site.name(),
            site.spec.key
        )],
        changes: vec![site.name().to_owned(), new_name.clone()],
        ..Preview::default()
    };

    let other_key = (task.holder.as_ref())
        .map(|holder| &holder.spec.key)
        .filter(|key| **key != site.spec.key);
    match (other_key, &task.revoked_name) {
        (Some(key), Some(revoked_name)) => {
            let warning = format!("The present site {new_name}, with the key {key}, is revoked.");
            preview.warnings.push(warning);
            preview.steps.push(format!(
                "It takes the labels of the present one, which is kept as {revoked_name}."
            ));
        }
        (Some(key), None) => preview.warnings.push(format!(
            "The site that waits as {new_name}, with the key {key}, gives way."
        )),
        (None, _) => {}
    }
    preview
}

/// Silences and rollouts need none, because a user who may approve sites need not steer them.
fn rights(task: &Task) -> BTreeSet<Right> {
    let right = |verb, name: &str| Right::new(verb, RESOURCE, "").named(name);
    let mut rights = BTreeSet::from([right("create", ""), right("approve", &task.new_name)]);

    for site in task.holder.iter().chain([&task.site]) {
        rights.insert(right("delete", site.name()));
        if site.spec.approval == Approval::Revoked {
            rights.extend(["patch", "approve"].map(|verb| right(verb, site.name())));
        }
    }
    if let Some(revoked_name) = &task.revoked_name {
        rights.insert(right("approve", revoked_name));
        rights.insert(right("patch", task.site.name()));
    }
    if task.site.was_approved() {
        let status = Right::new("patch", &format!("{RESOURCE}/status"), "");
        rights.insert(status.named(&task.new_name));
    }
    rights
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn site(name: &str, key: &str, approval: &str) -> Site {
        let site = json!({"metadata": {"name": name}, "spec": {"key": key, "approval": approval}});
        serde_json::from_value(site).unwrap()
    }

    #[test]
    fn an_order_is_bound_to_both_keys() {
        let order = |new_name: &str, replaces| Order {
            name: "new".to_owned(),
            key: "k1".to_owned(),
            new_name: new_name.to_owned(),
            replaces,
            force: false,
        };
        let others = [site("shop", "k2", "Approved"), site("van", "k3", "Pending")];

        for (key, approval, order, expected) in [
            ("k1", "Pending", order("shop", true), "key k2, is revoked"),
            ("k1", "Pending", order("van", false), "key k3, gives way"),
            ("k1", "Pending", order("shop", false), "belongs to another"),
            ("k1", "Pending", order("free", true), "no other site"),
            ("k1", "Pending", order("new", false), "already"),
            ("k1", "Pending", order("a/b", false), "no name for a site"),
            ("k9", "Pending", order("free", false), "another key"),
            ("k1", "Revoked", order("free", false), "--force"),
        ] {
            let sites = [others.as_slice(), &[site("new", key, approval)]].concat();
            let said = match choose(&order, &sites) {
                Ok(task) => preview(&task).warnings.concat(),
                Err(refusal) => refusal.to_string(),
            };
            assert!(said.contains(expected), "{order:?}: {said}");
        }
    }
}
