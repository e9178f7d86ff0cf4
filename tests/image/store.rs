//! An image store in a temporary directory, and overlay mounts of its images.

use coracle_image::{ConfigFiles, Images, Keyring, RootFs};
use coracle_oci::{Image, ImageError, Progress};
use coracle_profile::ImageProfile;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Timeout for stalled connections: long enough for a loaded machine, short enough for a test.
pub const STALL_MS: u64 = 4_000;

/// Stands in for `coracle` in the built-in image.
pub const EXECUTABLE: &str = "/bin/bash";

pub struct Store {
    pub images: Arc<Images>,
    pub dir: tempfile::TempDir,
    is_mounted: bool,
}

impl Drop for Store {
    fn drop(&mut self) {
        if self.is_mounted {
            let _ = umount2(self.dir.path(), MntFlags::MNT_DETACH);
        }
    }
}

impl Store {
    pub fn new() -> Store {
        Store::with_stall_ms(STALL_MS)
    }

    pub fn with_stall_ms(stall_ms: u64) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let images = open_with(dir.path(), stall_ms);
        Store {
            images,
            dir,
            is_mounted: false,
        }
    }

    /// Creates a store on a tmpfs of this size, mounted on `dir`.
    pub fn on_small_disk(dir: tempfile::TempDir, mebibytes: u32) -> Store {
        let options = format!("size={mebibytes}m");
        mount(
            Some("tmpfs"),
            dir.path(),
            Some("tmpfs"),
            MsFlags::empty(),
            Some(options.as_str()),
        )
        .unwrap();
        let images = open(dir.path());
        Store {
            images,
            dir,
            is_mounted: true,
        }
    }

    /// Writes `registries.yaml`. The next pull reads it.
    pub fn configure(&self, registries: &str) {
        std::fs::write(self.dir.path().join("registries.yaml"), registries).unwrap();
    }

    pub async fn pull(&self, name: &str) -> Result<Image, ImageError> {
        self.images.pull(name, &Keyring::default(), &|_| {}).await
    }

    /// Opens the store again, as a restart of the node does.
    pub fn reopen(&mut self) {
        self.images = open(self.dir.path());
    }

    pub fn import(&self, archive: &[u8]) -> Result<Vec<Image>, ImageError> {
        self.images.import(&mut &archive[..], &|_| {})
    }

    /// Layer directories except the built-in image's, and all entries of `tmp`.
    pub fn leftovers(&self) -> Vec<String> {
        let hello = self.images.find("coracle.local/hello").unwrap().unwrap();
        let mut found = names(&self.dir.path().join("layers"));
        found.retain(|name| !hello.layers[0].ends_with(name.as_str()));
        found.extend(names(&self.dir.path().join("tmp")));
        found
    }
}

pub fn open(dir: &Path) -> Arc<Images> {
    open_with(dir, STALL_MS)
}

fn open_with(dir: &Path, stall_ms: u64) -> Arc<Images> {
    let profile = ImageProfile {
        layers_parallel: 3,
        stall_ms,
        ..ImageProfile::default()
    };
    let files = ConfigFiles {
        registries: vec![dir.join("registries.yaml")],
        docker: vec![dir.join("config.json")],
    };
    Images::open(dir, &profile, Path::new(EXECUTABLE), files).unwrap()
}

pub fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Records the progress events of a pull or import.
#[derive(Default)]
pub struct ProgressRecorder(Mutex<Vec<Progress>>);

impl ProgressRecorder {
    pub fn record(&self, progress: Progress) {
        self.0.lock().unwrap().push(progress);
    }

    /// Number of transferred layers and of layers that were already present.
    pub fn layers(&self) -> (usize, usize) {
        let events = self.0.lock().unwrap();
        let moved = |p: &&Progress| matches!(p, Progress::Layer { done_bytes, total_bytes, .. } if done_bytes == total_bytes);
        let present = |p: &&Progress| matches!(p, Progress::Present { .. });
        (
            events.iter().filter(moved).count(),
            events.iter().filter(present).count(),
        )
    }
}

/// A mounted root file system, unmounted on drop.
pub struct Mounted {
    rootfs: RootFs,
    _dir: tempfile::TempDir,
}

impl Mounted {
    pub fn new(store: &Store, image: &Image) -> Mounted {
        let dir = tempfile::tempdir().unwrap();
        let rootfs = store.images.root_fs(image, dir.path()).unwrap();
        let lower: Vec<OsString> = rootfs
            .lower
            .iter()
            .map(|path| path.clone().into_os_string())
            .collect();
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            lower
                .join(OsString::from(":").as_os_str())
                .to_str()
                .unwrap(),
            rootfs.upper.display(),
            rootfs.work.display()
        );
        mount(
            Some("overlay"),
            &rootfs.merged,
            Some("overlay"),
            MsFlags::empty(),
            Some(options.as_str()),
        )
        .unwrap();
        Mounted { rootfs, _dir: dir }
    }

    pub fn path(&self, inside: &str) -> PathBuf {
        self.rootfs.merged.join(inside)
    }

    pub fn upper(&self) -> &Path {
        &self.rootfs.upper
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = umount2(&self.rootfs.merged, MntFlags::MNT_DETACH);
    }
}

/// Reads an extended attribute of a file.
#[allow(unsafe_code)] // Neither std nor nix can read extended attributes.
pub fn attribute(path: &Path, name: &std::ffi::CStr) -> Option<Vec<u8>> {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()).unwrap();
    let mut value = vec![0_u8; 256];
    // SAFETY: both strings are NUL-terminated and `value` is valid for its length.
    let length = unsafe {
        libc::lgetxattr(
            path.as_ptr(),
            name.as_ptr(),
            value.as_mut_ptr().cast(),
            value.len(),
        )
    };
    value.truncate(usize::try_from(length).ok()?);
    Some(value)
}
