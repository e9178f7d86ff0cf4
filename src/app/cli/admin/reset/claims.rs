//! Names the claims whose data a reset deletes, and finds the claims and imported images that have no other copy.

use coracle_kubelet::ImageCopy;
use coracle_node::membership::inquiry;
use coracle_verbs::volume::losses::Loss;
use coracle_volumes::deleted::is_set_aside;
use coracle_volumes::{StoredCopy, stored_copies};
use std::path::Path;
use std::{fmt, io};

pub struct Claims {
    /// As `NAMESPACE/NAME`.
    local: Vec<String>,
    copies: Vec<StoredCopy>,
    /// Those for which no other copy is proven.
    images: io::Result<Vec<ImageCopy>>,
}

impl Claims {
    /// `run_dir` is `None` unless the node runs.
    pub fn read(data_dir: &Path, run_dir: Option<&Path>) -> io::Result<Claims> {
        let mut local = Vec::new();
        let storage = data_dir.join("storage");
        if storage.try_exists()? {
            for entry in storage.read_dir()? {
                // A person has given a deleted claim up already.
                let path = entry?.path();
                local.extend(
                    coracle_kubelet::claim_of_directory(&path).filter(|_| !is_set_aside(&path)),
                );
            }
        }
        // A restored claim also has the directory that was kept.
        local.sort();
        local.dedup();

        Ok(Claims {
            local,
            copies: stored_copies(data_dir, run_dir)?,
            images: ImageCopy::read_all(&data_dir.join("images")),
        })
    }

    /// Without an answer, the copies stay guarded.
    pub async fn ask_cluster(&mut self, data_dir: &Path, run_dir: &Path, is_running: bool) {
        let mut unknown = Vec::new();
        let images = self.images.as_mut().unwrap_or(&mut unknown);
        let asked =
            inquiry::find_other_copies(data_dir, run_dir, is_running, &mut self.copies, images);
        if let Err(error) = Box::pin(asked).await {
            eprintln!("note: cannot ask the cluster for other copies: {error:#}");
        }
    }

    pub fn losses(&self) -> Vec<Loss> {
        let local = self.local.iter().cloned();
        let last = self.copies.iter().filter(|copy| copy.may_be_last);
        let last = last.map(|copy| Loss::LastCopy {
            name: name(copy),
            node: "this node".to_owned(),
        });
        let local = local.map(|claim| Loss::Local { claim });
        let mut losses: Vec<Loss> = local.chain(last).collect();

        match &self.images {
            Ok(images) => losses.extend(images.iter().map(|image| Loss::Image {
                name: image.name.clone(),
            })),
            Err(error) => losses.push(Loss::Unknown {
                what: "the imported images".to_owned(),
                why: error.to_string(),
            }),
        }
        losses
    }
}

fn name(copy: &StoredCopy) -> String {
    match &copy.claim {
        Some(claim) => format!("claim {claim} (volume {})", copy.volume),
        None => format!("the volume {}", copy.volume),
    }
}

impl fmt::Display for Claims {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.local.is_empty() || !self.copies.is_empty() {
            writeln!(out, "A reset deletes this node's data of:")?;
        }
        for claim in &self.local {
            writeln!(out, "  claim {claim}: local, without another copy")?;
        }
        for copy in &self.copies {
            let remark = if copy.may_be_last {
                ", and this may be its last copy"
            } else {
                ""
            };
            writeln!(out, "  {}: replicated{remark}", name(copy))?;
        }
        Ok(())
    }
}
