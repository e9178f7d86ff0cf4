//! Finds the guards that move in one round, also from one entry to another.

use super::{Item, Outdated, Sync};
use crate::decide::Step;
use crate::folder::Reader;
use crate::guard_handover::{GuardHandover, takes_part};
use crate::manifest::ObjectId;
use crate::objects::{ObjectError, Objects};
use serde_json::Value;
use std::collections::BTreeSet;

impl Sync {
    /// Looks at the entries that are edited, incomplete or gone. Their objects count even if they are refused later.
    pub(super) async fn plan_guards(
        &mut self,
        items: &[Item<'_>],
        members: &BTreeSet<String>,
    ) -> GuardHandover {
        let mut paths = Vec::new();
        let mut listed: Vec<ObjectId> = Vec::new();
        let mut is_any_due = false;
        for item in items {
            let manifest = self.manifests.get(&item.name);
            let status = manifest.map(|known| known.status.clone());
            let status = status.unwrap_or_default();
            match self.step(item, members) {
                Step::Apply(source) => {
                    is_any_due |= self.is_due(&item.name, &source.checksum);
                    if source.checksum == status.checksum && status.is_applied() {
                        continue;
                    }
                    paths.push(item.path.clone());
                }
                Step::Remove => {}
                _ => continue,
            }
            listed.extend(status.objects.into_iter().filter(takes_part));
        }
        // A guard can only leave an object that exists, so most rounds need not render their entries twice.
        if listed.is_empty() || !is_any_due {
            return GuardHandover::default();
        }

        let reading = coracle_containment::spawn_blocking(move || {
            // An entry that cannot be rendered has just changed, and is not applied in this round.
            let rendered = (paths.iter()).filter_map(|path| Reader::default().render(path).ok());
            let objects = rendered.flat_map(|rendered| rendered.objects);
            let objects = objects.filter(|object| takes_part(&ObjectId::of(object)));
            objects.collect::<Vec<Value>>()
        });
        let objects = reading.await.unwrap_or_default();

        let ids: Vec<ObjectId> = objects.iter().map(ObjectId::of).collect();
        listed.retain(|old| !ids.iter().any(|id| id.is_same(old)));
        let objects: Vec<&Value> = objects.iter().collect();
        GuardHandover::plan(&self.client, &objects, &listed, |_| false).await
    }

    pub(super) async fn remove_old_guards(
        &self,
        outdated: &Outdated,
        guards: &mut GuardHandover,
    ) -> Vec<ObjectError> {
        let mut api = Objects::new(&self.client, &outdated.name);
        let mut errors = Vec::new();
        for object in &outdated.partial {
            let result = match guards.check_last_write(object) {
                Ok(()) => api.apply(object.clone()).await,
                Err(error) => Err(error),
            };
            guards.record_write(object, result.as_ref().err());
            errors.extend(result.err());
        }
        errors
    }
}
