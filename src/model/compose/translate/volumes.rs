//! Turns a mount into a pod's volumes, with the Secrets and seeds that carry its files.

use super::container::Container;
use super::file_tree::{Entry, FileTree, charge};
use super::mount_options::Tmpfs;
use super::mounts::{Mount, Source, StorageSource, inherited_directories, relative_to};
use super::pod::Pod;
use super::setting::Setting;
use super::workloads::Workload;
use super::{Context, add, laptop};
use crate::{FileKind, Metadata, names};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_paths::posix;
use coracle_records::compose::{CLAIM, Device, Owner, Seed};
use coracle_records::compose_volumes::{VOLUME_NAMES, VOLUMES_FROM};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Mounting this path of a Secret volume hides the kubelet's links, such as `..data`.
const CONTENT: &str = "content";
const READ_AND_EXECUTE: u32 = 0o5;

/// A path in a volume of the pod.
struct VolumePath {
    volume: String,
    path: String,
}

impl VolumePath {
    fn new(volume: impl Into<String>, path: &str) -> Self {
        VolumePath {
            volume: volume.into(),
            path: path.to_owned(),
        }
    }
}

pub fn attach(context: &Context, mount: &Mount, pod: &mut Pod, container: &mut Container) {
    let Some(VolumePath { volume, path }) = provide(context, mount, pod, container) else {
        return;
    };
    let mut spec = json!({"name": volume, "mountPath": mount.target});
    if mount.read_only {
        spec.set("readOnly", true);
    }

    if let Source::Memory(Tmpfs { flags, .. }) | Source::Nfs { flags, .. } = &mount.source
        && !flags.is_empty()
    {
        spec.set("bindMountOptions", json!(flags));
    }

    let subpath = mount.entry.get("volume").get("subpath");
    if subpath.text().starts_with('/') || subpath.text().split('/').any(|part| part == "..") {
        subpath.refuse("must be a relative path without `..`");
    }
    let path = posix::join(&path, subpath.text());
    if !path.is_empty() {
        spec.set("subPath", path);
    }

    let propagation = mount.entry.get("bind").get("propagation");
    let is_privileged = container.spec.field(["securityContext", "privileged"]) == true;
    match propagation.text() {
        "" | "private" | "rprivate" => {}
        _ if !matches!(mount.source, Source::Host(_) | Source::Direct { .. }) => {
            propagation.refuse("needs a path of the board; use an absolute path or --host-path");
        }
        "slave" | "rslave" => spec.set("mountPropagation", "HostToContainer"),
        "shared" | "rshared" if is_privileged => spec.set("mountPropagation", "Bidirectional"),
        _ => propagation.refuse("use rslave, or rshared with `privileged: true`"),
    }
    add(container.spec.field_mut("volumeMounts"), spec);
}

/// Adds [`VOLUMES_FROM`] to the `annotations` of a pod that needs it.
pub fn annotate_pod(context: &Context, workload: &Workload, annotations: &mut Value) {
    let services = context.workloads.iter().map(|other| other.service.clone());
    let directories = inherited_directories(&workload.service, &Vec::from_iter(services));
    if !directories.is_empty() {
        annotations.set(
            VOLUMES_FROM,
            json!({&workload.name: directories}).to_string(),
        );
    }
}

/// Adds [`VOLUME_NAMES`] to the claim among the `objects`.
pub fn annotate_claim(mounts: &[Mount], objects: &mut [Value]) {
    let name = |mount: &Mount| match mount.storage()?.source {
        StorageSource::Volume { docker_name, .. } => Some(docker_name),
        _ => None,
    };
    let names: BTreeSet<String> = mounts.iter().filter_map(name).collect();

    for object in objects {
        if object.field("kind") == "PersistentVolumeClaim" && !names.is_empty() {
            let path = ["metadata", "annotations", VOLUME_NAMES];
            object.set(path, json!(names).to_string());
        }
    }
}

/// Returns `None` for a device, which is not mounted, and after a refusal.
fn provide(
    context: &Context,
    mount: &Mount,
    pod: &mut Pod,
    container: &mut Container,
) -> Option<VolumePath> {
    let volume = match &mount.source {
        Source::Claim { claim_path, origin } => {
            let is_volume = mount.entry.get("type").text() == "volume";
            if is_volume && !mount.entry.get("volume").get("nocopy").is_set() {
                container
                    .options
                    .filled_from_image
                    .push(mount.target.clone());
            }
            if matches!(origin, StorageSource::Bind(path) if looks_like_file(path)) {
                mount.entry.warn("is a directory of the claim, unless `coracle compose import` has put a file there");
            }
            return Some(VolumePath::new(CLAIM, claim_path));
        }
        Source::Project { claim_path, path } => {
            if let Some(mut tree) = read_bind(context, mount, path) {
                laptop::warn_of_line_ends(context, mount, &tree);
                if !may_change(context, path) && !tree.has_empty_directory() {
                    laptop::assign_private_files(mount, &mut tree, container);
                    return Some(read_only_files(mount, tree, pod));
                }
                laptop::assign_copy(mount, &mut tree, container);
                container
                    .options
                    .seeds
                    .push(seed(mount, claim_path, tree, pod));
            }
            return Some(VolumePath::new(CLAIM, claim_path));
        }
        Source::Content(definition) => {
            let mut tree = read_content(context, &mount.entry, definition)?;
            if definition.get("file").is_set() {
                laptop::warn_of_line_ends(context, mount, &tree);
                laptop::assign_private_files(mount, &mut tree, container);
            }
            return Some(read_only_files(mount, tree, pod));
        }
        Source::Device(path) => {
            container.options.devices.push(device(mount, path, pod));
            return None;
        }
        Source::Direct { path, .. } => {
            let source = direct_bind(context, mount, path);
            pod.add_volume("hostPath", "", source)
        }
        Source::Host(path) => pod.add_volume("hostPath", "", host_path(mount, path)),
        Source::Nfs { server, path, .. } => {
            pod.add_volume("nfs", "", json!({"server": server, "path": path}))
        }
        Source::Memory(tmpfs) => {
            let mut source = json!({"medium": "Memory"});
            if let Some(bytes @ 1..) = tmpfs.bytes {
                source.set("sizeLimit", bytes.to_string());
            }
            if let Some(mode) = tmpfs.mode {
                source.set("mode", mode);
            }

            let identity = format!("{}{}", mount.service, mount.target);
            let volume = pod.add_volume("emptyDir", &identity, source);
            if tmpfs.owner != Owner::default() {
                let owners = &mut container.options.tmpfs_owners;
                owners.insert(volume.clone(), tmpfs.owner);
            }
            volume
        }
    };
    Some(VolumePath::new(volume, ""))
}

fn device(mount: &Mount, path: &Path, pod: &mut Pod) -> Device {
    let permissions = match mount.entry.get("permissions").text() {
        "" => "rwm",
        given => given,
    };
    if !permissions.chars().all(|letter| "rwm".contains(letter)) {
        mount.entry.refuse("the permissions must be some of `rwm`");
    }
    Device {
        volume: pod.add_volume(
            "hostPath",
            "device",
            json!({"path": path.to_string_lossy()}),
        ),
        path: mount.target.clone(),
        permissions: permissions.to_owned(),
    }
}

/// Without a type, the kubelet creates a missing directory, as Docker does for a bind.
fn host_path(mount: &Mount, path: &Path) -> Value {
    let mut source = json!({"path": path.to_string_lossy()});
    if mount.entry.get("type").text() == "volume" {
        source.set("type", "Directory");
    } else if must_exist(mount) && mount.pin().is_some() {
        source.set(
            "type",
            if looks_like_file(path) {
                "File"
            } else {
                "Directory"
            },
        );
    }
    source
}

/// It has no type, so that the template is the same before and after the directory is created.
fn direct_bind(context: &Context, mount: &Mount, path: &Path) -> Value {
    if matches!(context.files.metadata(path), Ok(None)) {
        check_missing(mount, &relative_to(&context.project.directory, path));
    }
    json!({"path": path.to_string_lossy()})
}

fn check_missing(mount: &Mount, written: &Path) {
    let name = written.display();
    if must_exist(mount) {
        mount
            .entry
            .refuse(format!("{name} does not exist; create it"));
    } else if written.to_string_lossy().contains('\\') {
        mount.entry.warn(format!(
            "{name} does not exist, and only Windows reads `\\` as a separator; write `/`"
        ));
    } else if looks_like_file(written) {
        mount.entry.warn(format!("{name} does not exist, so it becomes a directory; if it should be a file, create it first"));
    }
}

fn must_exist(mount: &Mount) -> bool {
    mount.entry.get("bind").get("create_host_path").is_false()
}

fn looks_like_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    name == ".env"
        || name == "Caddyfile"
        || (extension != "d" && extension.starts_with(char::is_alphabetic))
}

fn read_bind(context: &Context, mount: &Mount, path: &Path) -> Option<FileTree> {
    let relative = relative_to(&context.project.directory, path);
    let written = relative.display();
    laptop::check_case(context, mount, path);
    match FileTree::read(context, path) {
        Ok(None) => check_missing(mount, &relative),
        Ok(tree) => return tree,
        Err(error) if context.options.forbids_host_paths => mount.entry.refuse(format!(
            "cannot send {written}: {error}; put the files into an image, or list the path in \
             `x-coracle.claim_paths` and copy it once with `coracle compose import`"
        )),
        Err(error) => mount.entry.refuse(format!(
            "cannot send {written}: {error}; copy it once with `coracle compose import {written} {written} \
             --claim-path {written}` and give `up` that flag too, or leave it on the board with `--binds direct` or --host-path {written}"
        )),
    }
    None
}

/// Whether any service, even one that is inactive or left out, can write at, above or below the path.
fn may_change(context: &Context, path: &Path) -> bool {
    let overlaps = |other: &Path| other.starts_with(path) || path.starts_with(other);
    let active = context.mounts.iter().filter(|mount| match mount.source {
        Source::Project { .. } => !mount.read_only,
        Source::Claim { .. } => true,
        _ => false,
    });
    let services = context.project.model.field("services");
    let left_out = context.options.without.iter();
    let inactive = left_out
        .filter_map(|name| services.get(name))
        .chain(context.project.disabled_services.values())
        .filter_map(|service| service.field("volumes").as_array())
        .flatten()
        .filter(|volume| volume.field("type") == "bind" && volume.field("read_only") != true)
        .filter_map(|volume| volume.field("source").as_str().map(Path::new));
    active
        .filter_map(Mount::bind_path)
        .chain(inactive)
        .any(overlaps)
}

/// Reads a secret or config.
fn read_content(context: &Context, entry: &Setting, definition: &Setting) -> Option<FileTree> {
    let file = definition.get("file");
    if file.is_set() {
        if ["uid", "gid", "mode"]
            .iter()
            .any(|key| entry.get(key).is_set())
        {
            entry.warn("a file keeps its own owner and mode, as under Docker");
        }
        match FileTree::read(context, Path::new(file.text())) {
            Ok(Some(tree)) if tree.entries(FileKind::File).next().is_some() => return Some(tree),
            Ok(_) => file.refuse(format!("there is no file {}; create it", file.text())),
            Err(error) => file.refuse(format!("cannot send {}: {error}; use a bind", file.text())),
        }
        return None;
    }

    let variable = definition.get("environment");
    let content = match context.project.environment.get(variable.text()) {
        _ if !variable.is_set() => definition.get("content").text(),
        Some(value) => value,
        None => {
            variable.refuse(format!(
                "the variable {} is not set; add it to .env",
                variable.text()
            ));
            return None;
        }
    };
    if let Err(error) = charge(context, content.len() as u64) {
        entry.refuse(format!("{error}; put the content into a volume"));
        return None;
    }

    let metadata = Metadata {
        kind: FileKind::File,
        size: content.len() as u64,
        mode: u32::from_str_radix(entry.get("mode").text(), 8).unwrap_or(0o444),
        uid: entry.get("uid").integer().unwrap_or(0),
        gid: entry.get("gid").integer().unwrap_or(0),
        is_link: false,
    };
    // Such a file would get the group's access for all users.
    if metadata.gid != 0 && (metadata.mode >> 3) & !metadata.mode & READ_AND_EXECUTE != 0 {
        entry.refuse("the file cannot belong to a group; give it to one user with `uid` and the mode 0400, or to all with 0444");
    }
    let root = Entry {
        metadata,
        content: content.into(),
    };
    Some(FileTree(BTreeMap::from([(String::new(), root)])))
}

fn read_only_files(mount: &Mount, tree: FileTree, pod: &mut Pod) -> VolumePath {
    let item = |metadata: &Metadata| {
        let mut mode = metadata.mode & 0o777;
        // An item has no group, so all users of the container get the group's access.
        if metadata.gid != 0 {
            mode |= (mode >> 3) & READ_AND_EXECUTE;
        }
        let only_owner_may = (mode >> 6) & !mode & READ_AND_EXECUTE;
        if metadata.uid != 0 && only_owner_may != 0 {
            json!({"mode": mode, "user": metadata.uid})
        } else {
            json!({"mode": mode})
        }
    };
    VolumePath::new(
        secret_volume(mount, &tree.below(CONTENT), pod, item),
        CONTENT,
    )
}

fn seed(mount: &Mount, claim_path: &str, tree: FileTree, pod: &mut Pod) -> Seed {
    let is_file = tree.entries(FileKind::Directory).next().is_none();
    let (directory, tree) = match claim_path.rsplit_once('/') {
        Some((parent, name)) if is_file => (parent, tree.below(name)),
        _ => (claim_path, tree),
    };
    let mut seed = Seed {
        directory: directory.to_owned(),
        ..Seed::default()
    };
    if tree.entries(FileKind::File).next().is_some() {
        seed.volume = secret_volume(
            mount,
            &tree,
            pod,
            |metadata| json!({"mode": metadata.mode & 0o777}),
        );
    }

    let owner = |entry: &Entry| Owner {
        uid: entry.metadata.uid,
        gid: entry.metadata.gid,
    };
    for (path, entry) in &tree.0 {
        if entry.metadata.kind == FileKind::Directory {
            seed.directories.insert(path.clone(), entry.metadata.mode);
        }
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let parent = tree.0.get(parent).filter(|_| !path.is_empty());
        if owner(entry) != parent.map_or_default(owner) {
            seed.owners.insert(path.clone(), owner(entry));
        }
    }
    seed
}

/// Adds a Secret with the tree's files, and returns the name of its volume.
fn secret_volume(
    mount: &Mount,
    tree: &FileTree,
    pod: &mut Pod,
    permissions: fn(&Metadata) -> Value,
) -> String {
    let mut data = BTreeMap::new();
    let mut items = Vec::new();
    for (path, file) in tree.entries(FileKind::File) {
        let key = names::short_hash(path);
        let mut item = permissions(&file.metadata);
        item.set("key", key.as_str());
        item.set("path", path.as_str());
        items.push(item);
        data.insert(key, file.content.as_slice());
    }

    let name = format!(
        "{}-files-{}",
        names::object_name(&mount.service),
        names::short_hash(&mount.target)
    );
    pod.add_secret(&mount.entry, &name, &data);
    pod.add_volume("secret", "", json!({"secretName": name, "items": items}))
}
