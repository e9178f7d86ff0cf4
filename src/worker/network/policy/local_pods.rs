//! This node's admitted pods: one file each, on tmpfs.
//!
//! Like the pods and their rules, the files outlive the node process and disappear at a reboot. So the next process
//! knows from the start whose rules it must keep.

use coracle_object::network_policy::fields::{Labels, PodFields};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct LocalPods {
    dir: PathBuf,
    /// By UID.
    pods: BTreeMap<String, Pod>,
}

#[derive(Debug)]
struct Pod {
    facts: PodFields,
    /// Whether rules for these fields have been applied.
    has_rules: bool,
}

impl LocalPods {
    /// Reads the files of an earlier process. Ignores invalid files: their pods are admitted again.
    pub fn open(dir: &Path) -> io::Result<LocalPods> {
        fs::create_dir_all(dir)?;
        let mut pods = BTreeMap::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(uid) = name.to_str().filter(|name| !name.starts_with('.')) else {
                continue;
            };
            if let Ok(facts) = serde_json::from_slice(&fs::read(entry.path())?) {
                let has_rules = true;
                pods.insert(uid.to_owned(), Pod { facts, has_rules });
            }
        }
        let dir = dir.to_owned();
        Ok(LocalPods { dir, pods })
    }

    /// Whether the pod was admitted with the same fields.
    pub fn has_rules(&self, uid: &str, facts: &PodFields) -> bool {
        let pod = self.pods.get(uid);
        pod.is_some_and(|pod| pod.has_rules && pod.facts == *facts)
    }

    pub fn pods(&self) -> impl Iterator<Item = &PodFields> {
        self.pods.values().map(|pod| &pod.facts)
    }

    /// Adds a pod. It is saved for the next process by [`LocalPods::mark_admitted`].
    pub fn insert(&mut self, uid: &str, facts: PodFields) {
        let has_rules = false;
        self.pods.insert(uid.to_owned(), Pod { facts, has_rules });
    }

    /// Saves that the pod's rules have been applied.
    pub fn mark_admitted(&mut self, uid: &str) -> io::Result<()> {
        let Some(pod) = self.pods.get_mut(uid) else {
            return Ok(());
        };
        pod.has_rules = true;
        write(&self.dir, uid, &pod.facts)
    }

    /// Updates the labels and returns whether they changed. An admitted pod stays admitted, because it is running.
    pub fn update_labels(&mut self, uid: &str, labels: &Labels) -> io::Result<bool> {
        let Some(pod) = self
            .pods
            .get_mut(uid)
            .filter(|pod| pod.facts.labels != *labels)
        else {
            return Ok(false);
        };
        pod.facts.labels.clone_from(labels);
        if pod.has_rules {
            write(&self.dir, uid, &pod.facts)?;
        }
        Ok(true)
    }

    /// Returns whether the pod existed.
    pub fn remove(&mut self, uid: &str) -> bool {
        // A file that cannot be removed now is removed by the next process.
        let _ = fs::remove_file(self.dir.join(uid));
        self.pods.remove(uid).is_some()
    }

    /// Removes all pods except these. Returns whether there were others.
    pub fn retain(&mut self, alive: &[String]) -> bool {
        let removed: Vec<String> = self
            .pods
            .keys()
            .filter(|uid| !alive.contains(uid))
            .cloned()
            .collect();
        for uid in &removed {
            self.remove(uid);
        }
        !removed.is_empty()
    }
}

fn write(dir: &Path, uid: &str, facts: &PodFields) -> io::Result<()> {
    coracle_host::replace(&dir.join(uid), &serde_json::to_vec(facts)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admitted_pods_survive_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let mut own = LocalPods::open(dir.path()).unwrap();
        let facts = PodFields::default();
        for uid in ["a", "b", "c"] {
            own.insert(uid, facts.clone());
            assert!(!own.has_rules(uid, &facts));
        }
        own.mark_admitted("a").unwrap();
        own.mark_admitted("b").unwrap();
        let labels = Labels::from([("k".to_owned(), "v".to_owned())]);
        assert!(own.update_labels("a", &labels).unwrap());
        assert!(!own.update_labels("a", &labels).unwrap());
        assert!(!own.update_labels("d", &labels).unwrap());
        fs::write(dir.path().join("e"), "torn").unwrap();
        let mut next = LocalPods::open(dir.path()).unwrap();
        let relabelled = PodFields {
            labels,
            ..PodFields::default()
        };
        assert!(next.has_rules("a", &relabelled) && next.has_rules("b", &facts));
        assert_eq!(next.pods().count(), 2);
        assert!(next.retain(&["a".to_owned()]) && !next.retain(&["a".to_owned()]));
        assert!(!LocalPods::open(dir.path()).unwrap().has_rules("b", &facts));
    }
}
