//! Files, volumes and devices in a container's root file system. The host's files stay unchanged.

use crate::node::{Node, UID, run};
use coracle_runtime::logs::LogOptions;
use coracle_runtime::{ContainerSpec, Mount, RuntimeError};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

impl Node {
    /// Creates a file in the image, with its parent directories.
    pub fn write_in_image(&self, path: &str, text: &str) -> PathBuf {
        let file = self.directory.path().join("lower").join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        file
    }

    pub fn link_in_image(&self, path: &str, target: &str) {
        let link = self.write_in_image(path, "");
        fs::remove_file(&link).unwrap();
        symlink(target, link).unwrap();
    }

    /// Runs the container until it exits and returns its output.
    pub async fn output(&mut self, spec: &ContainerSpec) -> String {
        self.runtime.start_container(UID, spec).await.unwrap();
        self.exit().await;
        let text = self.text(&spec.name, LogOptions::default()).await;
        let run = run(&spec.name);
        self.runtime.remove_container(UID, &run).await.unwrap();
        text
    }
}

pub fn mount(source: &Path, target: &str) -> Mount {
    Mount {
        source: source.into(),
        target: target.into(),
        ..Mount::default()
    }
}

/// Path, mode, device number and size of all entries.
pub fn listing(directory: &Path) -> Vec<(PathBuf, u32, u64, u64)> {
    let mut found: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| {
            let path = entry.unwrap().path();
            let data = fs::symlink_metadata(&path).unwrap();
            (path, data.mode(), data.rdev(), data.size())
        })
        .collect();
    found.sort();
    found
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn links_of_the_image_that_lead_nowhere_are_filled() {
    let mut node = Node::new().await;
    // OpenWrt's images have this link.
    node.link_in_image("etc/resolv.conf", "/tmp/resolv.conf");
    node.link_in_image("etc/hostname", "../run/deep/hostname");
    let outside = node.directory.path().join("outside");
    node.link_in_image("etc/hosts", outside.to_str().unwrap());
    let script = "cat /etc/resolv.conf /tmp/resolv.conf /run/deep/hostname";
    let text = node.output(&node.spec("main", script)).await;
    let line = "nameserver 10.43.0.10\n";
    assert_eq!(text, format!("{line}{line}boat\n"));
    assert!(!outside.exists());
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn users_are_looked_up_behind_absolute_links() {
    let mut node = Node::new().await;
    // Images built by Nix have such links. Neither target is on the host.
    node.write_in_image("nix/passwd", "boatman:x:4711:4712::/home:/bin/sh\n");
    node.write_in_image("nix/group", "crew:x:4713:boatman\n");
    fs::remove_file(node.directory.path().join("lower/etc/passwd")).unwrap();
    node.link_in_image("etc/passwd", "/nix/passwd");
    node.link_in_image("etc/group", "/nix/group");
    let mut spec = node.spec("main", "id -u; id -g; id -G; echo $HOME");
    spec.security.user = "boatman".into();
    let text = node.output(&spec).await;
    assert_eq!(text, "4711\n4712\n4712 4713\n/home\n");
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn volumes_of_the_image_are_writable_and_go_with_the_container() {
    let mut node = Node::new().await;
    let seed = node.write_in_image("data/deep/seed", "from the image\n");
    let data = node.directory.path().join("lower/data");
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700)).unwrap();
    chown(&data, Some(33), Some(34)).unwrap();
    let script = "exec 2>&1; cat /data/deep/seed; echo written >/data/mine; cat /data/mine
        echo made >/var/lib/new/file; cat /var/lib/new/file; echo no >/elsewhere";
    let mut spec = node.spec("main", script);
    spec.security.read_only_root = true;
    spec.security.user = "web".into();
    spec.volumes = vec!["/data".into(), "/var/lib/new/".into()];
    let text = node.output(&spec).await;
    assert!(text.starts_with("from the image\nwritten\n"), "{text}");
    // The image does not have this directory, so it belongs to root.
    assert!(
        text.contains("/var/lib/new/file: Permission denied"),
        "{text}"
    );
    assert!(text.contains("/elsewhere: Read-only file system"), "{text}");
    assert_eq!(listing(&data).len(), 1);
    assert_eq!(fs::read_to_string(seed).unwrap(), "from the image\n");

    // The same run again, as after an interrupted start: the volumes are created anew.
    spec.security.user = String::new();
    spec.args[2] = "echo /data/*; echo made >/var/lib/new/file; cat /var/lib/new/file".into();
    fs::remove_file(node.log("main")).unwrap();
    assert_eq!(node.output(&spec).await, "/data/deep\nmade\n");
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn volumes_of_the_pod_win_over_those_of_the_image() {
    let mut node = Node::new().await;
    node.write_in_image("data/seed", "");
    let own = node.directory.path().join("own");
    fs::create_dir_all(own.join("below")).unwrap();
    let mut spec = node.spec("main", "echo /data/*; echo kept >/srv/base/below/file");
    // One mount has the volume's path, the other is above it.
    spec.mounts = vec![mount(&own, "/data/"), mount(&own, "/srv/base")];
    spec.volumes = vec!["/data".into(), "/srv/base/below".into()];
    assert_eq!(node.output(&spec).await, "/data/below\n");
    let content = fs::read_to_string(own.join("below/file")).unwrap();
    assert_eq!(content, "kept\n");
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn a_volume_does_not_hide_another_below_it() {
    let mut node = Node::new().await;
    let (outer, inner) = (
        node.directory.path().join("outer"),
        node.directory.path().join("inner"),
    );
    fs::create_dir_all(outer.join("in")).unwrap();
    fs::create_dir_all(inner.join("found")).unwrap();
    let mut spec = node.spec("main", "echo /out/in/*");
    spec.mounts = vec![mount(&inner, "/out/in"), mount(&outer, "/out")];
    assert_eq!(node.output(&spec).await, "/out/in/found\n");
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn a_volume_at_dev_is_left_as_it_is() {
    let mut node = Node::new().await;
    // A copy of the host's /dev, because a failed test must not damage the real one.
    let dev = node.directory.path().join("dev");
    fs::create_dir_all(dev.join("pts")).unwrap();
    for (name, minor) in [("null", 3), ("zero", 5)] {
        let mode = Mode::from_bits_truncate(0o666);
        mknod(&dev.join(name), SFlag::S_IFCHR, mode, makedev(1, minor)).unwrap();
    }
    fs::write(dev.join("ptmx"), "the host's").unwrap();
    symlink("/proc/self/fd", dev.join("fd")).unwrap();
    let before = listing(&dev);
    for privileged in [false, true] {
        let name = if privileged { "strong" } else { "weak" };
        let mut spec = node.spec(name, "echo /dev/*; cat /dev/ptmx; echo gone >/dev/null");
        spec.security.privileged = privileged;
        spec.mounts = vec![mount(&dev, "/dev")];
        let text = node.output(&spec).await;
        let all = "/dev/fd /dev/null /dev/ptmx /dev/pts /dev/zero\n";
        assert_eq!(text, format!("{all}the host's"), "{name}");
        assert_eq!(listing(&dev), before, "{name}");
    }
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn volumes_cover_single_devices() {
    let mut node = Node::new().await;
    let file = node.directory.path().join("file");
    fs::write(&file, "not random\n").unwrap();
    let directory = node.directory.path().join("net");
    fs::create_dir(&directory).unwrap();
    let script =
        "exec 2>&1; cat /dev/random; echo no >/dev/random; echo /dev/net/*; echo x >/dev/null";
    let mut spec = node.spec("main", script);
    spec.security.privileged = true;
    spec.mounts = vec![mount(&file, "/dev/random"), mount(&directory, "/dev/net")];
    spec.mounts[0].read_only = true;
    let text = node.output(&spec).await;
    assert!(text.starts_with("not random\n"), "{text}");
    assert!(text.contains("Read-only file system"), "{text}");
    // The glob matches nothing: the directory is empty.
    assert!(text.ends_with("/dev/net/*\n"), "{text}");
    assert_eq!(listing(&directory), []);
}

#[tokio::test]
#[ignore = "needs containers and busybox"]
async fn a_file_that_the_kernel_cannot_run_is_a_start_error() {
    let node = Node::new().await;
    let file = node.write_in_image("bin/foreign", "echo ran as a shell script\n");
    fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    for (name, program) in [("path", "/bin/foreign"), ("name", "foreign")] {
        let mut spec = node.spec(name, "");
        spec.args = vec![program.into()];
        let error = node.runtime.start_container(UID, &spec).await.unwrap_err();
        let RuntimeError::Start(text) = &error else {
            panic!("{error}")
        };
        assert!(
            text.ends_with("exec /bin/foreign: exec format error"),
            "{text}"
        );
    }
}
