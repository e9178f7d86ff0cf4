//! An image on a node, its configuration, and the progress of a pull.

use std::path::PathBuf;

/// How to run an image's containers (OCI image-spec, `config`).
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ImageConfig {
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// `NAME=value`.
    pub env: Vec<String>,
    /// `/` if empty.
    pub working_dir: String,
    /// `user`, `uid`, `user:group` or `uid:gid`; root if empty.
    pub user: String,
    /// `SIGTERM` if empty.
    pub stop_signal: String,
    /// Directories that a container writes to (`VOLUME`).
    #[serde(default)]
    pub volumes: Vec<PathBuf>,
}

/// An image present on this node.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Image {
    /// Digest of the image's configuration: `sha256:…` (Kubernetes' image ID).
    pub id: String,
    /// Full names by tag: `docker.io/library/busybox:1.36`.
    pub tags: Vec<String>,
    /// Full names by manifest digest: `docker.io/library/busybox@sha256:…`.
    pub digests: Vec<String>,
    /// The layers' diff IDs, lowest first.
    pub layers: Vec<String>,
    /// Unpacked size of all layers.
    pub size_bytes: u64,
    pub config: ImageConfig,
}

impl Image {
    /// The `imageID` of a container that names the image by `reference`: a digest of that repository if there is one.
    pub fn status_id(&self, reference: &str) -> &str {
        let own = crate::Reference::parse(reference).ok().and_then(|name| {
            let prefix = name.with_digest("");
            self.digests
                .iter()
                .find(|digest| digest.starts_with(&prefix))
        });
        own.or(self.digests.first()).unwrap_or(&self.id)
    }

    /// The image with only these of its names.
    #[must_use]
    pub fn only_named(mut self, names: &[String]) -> Image {
        for own in [&mut self.tags, &mut self.digests] {
            own.retain(|name| names.contains(name));
        }
        self
    }

    /// The image once for each tag, or once by digest if it has no tag.
    pub fn for_each_name(self) -> Vec<Image> {
        if self.tags.is_empty() {
            return vec![self];
        }
        let with_tag = |tag: &String| Image {
            tags: vec![tag.clone()],
            ..self.clone()
        };
        self.tags.iter().map(with_tag).collect()
    }
}

/// Progress of a pull or import.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(tag = "phase", rename_all = "camelCase")]
pub enum Progress {
    Resolving {
        reference: String,
    },
    /// `total_bytes` is 0 if unknown.
    Layer {
        digest: String,
        done_bytes: u64,
        total_bytes: u64,
    },
    /// The layer was already on this node.
    Present {
        digest: String,
    },
    Done {
        image: Box<Image>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_reported_by_the_names_that_were_asked_for() {
        let image = Image {
            id: "sha256:1".to_owned(),
            tags: ["a:1", "a:2", "b:1"].map(str::to_owned).to_vec(),
            digests: vec!["a@sha256:2".to_owned()],
            layers: Vec::new(),
            size_bytes: 0,
            config: ImageConfig::default(),
        };
        for (asked, expected) in [
            (&["a:2"][..], &["a:2"][..]),
            (&["a:2", "b:1", "a@sha256:2"], &["a:2", "b:1"]),
            (&["a@sha256:2"], &["a@sha256:2"]),
        ] {
            let asked: Vec<String> = asked.iter().map(|name| (*name).to_owned()).collect();
            let reported = image.clone().only_named(&asked).for_each_name();
            let first = |image: &Image| image.tags.iter().chain(&image.digests).next().cloned();
            let names: Vec<String> = reported.iter().filter_map(first).collect();
            assert_eq!(names, expected);
        }
    }
}
