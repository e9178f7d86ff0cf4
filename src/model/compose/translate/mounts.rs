//! Decides where each mount of a service comes from. Reads no files.

use super::mount_options::{Flags, Tmpfs, nfs_flags};
use super::options::{BindMode, EXTENSION, Placement, TranslateOptions};
use super::setting::Setting;
use super::workloads::referenced;
use super::{keys, laptop};
use crate::names;
use coracle_paths::posix;
use coracle_records::compose::anonymous_volume;
use coracle_records::compose_volumes::VolumesFrom;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Of a project. Each bind is compared with all others.
const MOUNTS_MAX: usize = 1000;
/// These hold no data and serve the same purpose on every board, so they pin nothing.
const PORTABLE_PATHS: &str = "/etc/localtime /etc/timezone /etc/TZ /usr/share/zoneinfo \
    /etc/ssl/certs /etc/os-release /etc/resolv.conf /lib/modules /usr/lib/modules /proc \
    /sys/fs/cgroup /dev/net /dev/fuse /dev/null /dev/zero /dev/random /dev/urandom /dev/shm";
const ENGINE_SOCKETS: [&str; 4] = [
    "docker.sock",
    "docker.sock.raw",
    "podman.sock",
    "balena-engine.sock",
];

/// A mount that has a place in the claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    pub service: String,
    pub target: String,
    /// For a volume, its root, even if the service mounts only a `subpath`.
    pub claim_path: String,
    pub source: StorageSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageSource {
    Volume { key: String, docker_name: String },
    Bind(PathBuf),
    Anonymous,
}

/// A bind that the project's [`BindMode`] applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelativeBind {
    pub source: PathBuf,
    pub claim_path: String,
    pub is_writable: bool,
}

#[derive(Clone)]
pub struct Mount<'a> {
    pub entry: Setting<'a>,
    pub service: String,
    pub target: String,
    pub read_only: bool,
    pub source: Source<'a>,
}

#[derive(Clone)]
pub enum Source<'a> {
    /// Lives only in the claim.
    Claim {
        claim_path: String,
        origin: StorageSource,
    },
    /// A relative bind, whose files travel with the project.
    Project {
        claim_path: String,
        path: PathBuf,
    },
    /// A relative bind that is mounted from the board.
    Direct {
        claim_path: String,
        path: PathBuf,
    },
    Host(PathBuf),
    Device(PathBuf),
    Nfs {
        server: &'a str,
        path: &'a str,
        flags: Flags,
    },
    Memory(Tmpfs),
    /// The definition of a secret or config.
    Content(Setting<'a>),
}

impl<'a> Mount<'a> {
    fn new(service: &Setting, entry: &Setting<'a>, target: &str, source: Source<'a>) -> Self {
        let target = posix::clean(target);
        if !target.starts_with('/') || target == "/" {
            entry.refuse(format!(
                "the path in the container must be absolute and below /, unlike \"{target}\""
            ));
        }
        Mount {
            entry: entry.clone(),
            service: service.key().to_owned(),
            target,
            read_only: match &source {
                Source::Content(_) => true,
                Source::Memory(tmpfs) if tmpfs.is_read_only => true,
                _ => entry.get("read_only").is_set(),
            },
            source,
        }
    }

    pub fn pin(&self) -> Option<String> {
        match &self.source {
            // All pods have this text, and a change of one service's binds must not replace the others.
            Source::Direct { .. } => Some(self.entry.project().directory.display().to_string()),
            Source::Host(path) | Source::Device(path) if !is_portable(path) => {
                Some(path.display().to_string())
            }
            _ => None,
        }
    }

    pub fn claim_path(&self) -> Option<&str> {
        match &self.source {
            Source::Claim { claim_path, .. } | Source::Project { claim_path, .. } => {
                Some(claim_path)
            }
            _ => None,
        }
    }

    /// The source of a bind, wherever it is placed.
    pub fn bind_path(&self) -> Option<&Path> {
        match &self.source {
            Source::Claim {
                origin: StorageSource::Bind(path),
                ..
            }
            | Source::Project { path, .. }
            | Source::Direct { path, .. }
            | Source::Host(path) => Some(path),
            _ => None,
        }
    }

    pub fn relative_bind(&self) -> Option<RelativeBind> {
        let (Source::Direct { claim_path, path } | Source::Project { claim_path, path }) =
            &self.source
        else {
            return None;
        };
        Some(RelativeBind {
            source: path.clone(),
            claim_path: claim_path.clone(),
            is_writable: !self.read_only,
        })
    }

    pub fn storage(&self) -> Option<Storage> {
        Some(Storage {
            service: self.service.clone(),
            target: self.target.clone(),
            claim_path: self.claim_path()?.to_owned(),
            source: match &self.source {
                Source::Claim { origin, .. } => origin.clone(),
                _ => StorageSource::Bind(self.bind_path()?.to_owned()),
            },
        })
    }
}

pub fn of<'a>(services: &[Setting<'a>], options: &TranslateOptions) -> Vec<Mount<'a>> {
    let mut all = Vec::new();
    for service in services {
        let mut mounts = volumes(service, options);
        mounts.extend(memory(service));
        mounts.extend(contents(service));
        mounts.extend(devices(service));
        let own_count = mounts.len();
        mounts.extend(inherited(service, services, options));
        if all.len() + mounts.len() > MOUNTS_MAX {
            service.refuse(format!(
                "the project has more than {MOUNTS_MAX} mounts; mount whole directories"
            ));
            break;
        }

        let mut kept: Vec<Mount> = Vec::new();
        for (index, mount) in mounts.into_iter().enumerate() {
            let is_device = matches!(mount.source, Source::Device(_));
            if is_device || !kept.iter().any(|other| other.target == mount.target) {
                kept.push(mount);
            } else if mount.entry.key() == "shm_size" {
                mount
                    .entry
                    .warn("has no effect, because /dev/shm is already mounted");
            } else if index < own_count {
                mount.entry.refuse(format!(
                    "{} is already mounted; choose another path",
                    mount.target
                ));
            }
        }
        // A directory must be mounted before the mounts inside it.
        kept.sort_by(|one, other| one.target.cmp(&other.target));
        all.extend(kept);
    }
    all
}

fn volumes<'a>(service: &Setting<'a>, options: &TranslateOptions) -> Vec<Mount<'a>> {
    let mut mounts = Vec::new();
    for entry in service.get("volumes").children() {
        let target = entry.get("target").text();
        let source = match (entry.get("type").text(), entry.get("source").text()) {
            ("bind", path) => {
                if ENGINE_SOCKETS
                    .iter()
                    .any(|name| [path, target].map(posix::file_name).contains(&Some(name)))
                {
                    entry.refuse(format!(
                        "Coracle has no Docker socket; remove the mount if the service works without it, \
                         or leave the service out with --without {}",
                        service.key()
                    ));
                }
                bind(
                    &entry,
                    path,
                    service.project().is_relative_bind(service.key(), target),
                    options,
                )
            }
            ("volume", "") => {
                let directory = names::anonymous_directory(service.key());
                Source::Claim {
                    claim_path: anonymous_volume(&directory, &posix::clean(target)),
                    origin: StorageSource::Anonymous,
                }
            }
            ("volume", key) => named_volume(&entry.definition("volumes", key), options),
            ("tmpfs", _) => Source::Memory(Tmpfs::of_keys(&entry.get("tmpfs"))),
            (other, _) => {
                entry.refuse(format!(
                    "the type {other:?} is not supported; use volume, bind or tmpfs"
                ));
                continue;
            }
        };
        mounts.push(Mount::new(service, &entry, target, source));
    }
    mounts
}

fn bind<'a>(
    entry: &Setting,
    source: &str,
    is_relative: bool,
    options: &TranslateOptions,
) -> Source<'a> {
    let project = entry.project();
    let path = project.resolve(source);
    let placement = options.placement(project, &path);
    let problem = laptop::check_source(project, source, is_relative, placement).or_else(|| {
        (!is_relative && !source.starts_with('/'))
            .then(|| format!("{source:?} is not a path on a board; start it with / or ./"))
    });
    if let Some(problem) = problem {
        entry.refuse(problem);
        return Source::Host(source.into());
    }

    let is_in_project = is_relative || path.starts_with(&project.directory);
    let claim_path = if is_relative {
        names::project_path(&relative_to(&project.directory, &path).to_string_lossy())
    } else {
        names::host_path(&path.to_string_lossy())
    };

    match placement {
        Some(Placement::Claim) if is_relative || !is_portable(&path) => Source::Claim {
            claim_path,
            origin: StorageSource::Bind(path),
        },
        None if is_relative && options.binds == Some(BindMode::Direct) => {
            Source::Direct { claim_path, path }
        }
        None if is_relative => {
            let mode = entry.definition(EXTENSION, "binds");
            if options.binds.is_none() && mode.text() == "direct" {
                mode.refuse(
                    "only `coracle compose up` on a board can mount relative paths directly; \
                     remove this key to copy them, or write absolute paths",
                );
            }
            Source::Project { claim_path, path }
        }
        placement => {
            let home = project
                .environment
                .get("HOME")
                .filter(|home| home.len() > 1);
            if is_in_project && options.forbids_host_paths {
                entry.refuse("the project's directory cannot be mounted from the board; use an absolute path outside it");
            } else if placement.is_none() && path.starts_with("/var/lib/docker") {
                entry.refuse(
                    "Coracle keeps no volumes, containers or logs in Docker's directory; \
                     mount the volumes by their names, or list the path in `x-coracle.host_paths`",
                );
            } else if placement.is_none()
                && (is_in_project || home.is_some_and(|home| path.starts_with(home)))
            {
                entry.warn(format!(
                    "mounts {} of the board, or an empty directory if that is missing; \
                     `~` and $PWD depend on who runs this command, and where",
                    path.display()
                ));
            }
            Source::Host(path)
        }
    }
}

fn named_volume<'a>(volume: &Setting<'a>, options: &TranslateOptions) -> Source<'a> {
    keys::check(volume, "volumes.*");
    if !matches!(volume.get("driver").text(), "" | "local") {
        volume
            .get("driver")
            .refuse("only `local` is supported; mount the storage on the board, and bind its path");
    }
    if let Some(source) = driver_source(&volume.get("driver_opts"), options) {
        return source;
    }

    // As under Docker, the data follows the name when the key changes.
    let docker_name = volume.get("name").text();
    let project = &volume.project().name;
    let name = names::volume_name(project, docker_name).unwrap_or_default();
    if name.is_empty() {
        volume.refuse(format!(
            "{docker_name:?} is not the name of a volume; use a bind for a path"
        ));
    } else if volume.definition("volumes", docker_name).get("name").text()
        == format!("{project}_{docker_name}")
    {
        volume
            .get("name")
            .refuse("is the key of another volume; rename one");
    } else if name == docker_name {
        volume.get("name").warn(format!(
            "{name} is not shared with Docker or other projects; `coracle compose import` copies existing data into it"
        ));
    }

    let origin = StorageSource::Volume {
        key: volume.key().to_owned(),
        docker_name: docker_name.to_owned(),
    };
    Source::Claim {
        claim_path: names::volume_path(name),
        origin,
    }
}

/// The options of Docker's `local` driver are the arguments of mount(8).
fn driver_source<'a>(driver: &Setting<'a>, options: &TranslateOptions) -> Option<Source<'a>> {
    let device = driver.get("device").text();
    let flags: Vec<&str> = driver
        .get("o")
        .text()
        .split(',')
        .filter(|flag| *flag != "rw")
        .collect();
    let address = flags.iter().find_map(|flag| flag.strip_prefix("addr="));

    match (
        driver.get("type").text(),
        flags.as_slice(),
        device.rsplit_once(':'),
    ) {
        (_, ["bind" | "rbind"], _) => Some(bind(driver, device, false, options)),
        ("nfs" | "nfs4", _, Some((host, path)))
            if path.starts_with('/') && !address.unwrap_or(host).is_empty() =>
        {
            Some(Source::Nfs {
                server: address.unwrap_or(host),
                path,
                flags: nfs_flags(&driver.get("o")),
            })
        }
        _ => {
            if driver.children().iter().any(Setting::is_set) {
                driver.refuse("only `o: bind` and `type: nfs` are supported; mount the storage on the board, and bind its path");
            }
            None
        }
    }
}

fn memory<'a>(service: &Setting<'a>) -> Vec<Mount<'a>> {
    let mut mounts = Vec::new();
    for entry in service.get("tmpfs").children() {
        let (target, options) = entry.text().split_once(':').unwrap_or((entry.text(), ""));
        let source = Source::Memory(Tmpfs::of_options(&entry, options));
        mounts.push(Mount::new(service, &entry, target, source));
    }

    let size = service.get("shm_size");
    if size.is_set() && service.get("ipc").text() != "host" {
        mounts.push(Mount::new(
            service,
            &size,
            "/dev/shm",
            Source::Memory(Tmpfs {
                bytes: size.integer(),
                ..Tmpfs::default()
            }),
        ));
    }
    mounts
}

fn contents<'a>(service: &Setting<'a>) -> Vec<Mount<'a>> {
    let mut mounts = Vec::new();
    for (section, directory) in [("secrets", "/run/secrets"), ("configs", "/")] {
        for entry in service.get(section).children() {
            let definition = entry.definition(section, entry.get("source").text());
            keys::check(&definition, &format!("{section}.*"));
            let target = posix::join(
                directory,
                entry.get("target").or(entry.get("source")).text(),
            );
            mounts.push(Mount::new(
                service,
                &entry,
                &target,
                Source::Content(definition),
            ));
        }
    }
    mounts
}

fn devices<'a>(service: &Setting<'a>) -> Vec<Mount<'a>> {
    let mut mounts = Vec::new();
    for entry in service.get("devices").children() {
        let path = posix::clean(entry.get("source").text());
        if path.starts_with('/') {
            let target = entry.get("target").or(entry.get("source")).text();
            mounts.push(Mount::new(
                service,
                &entry,
                target,
                Source::Device(path.into()),
            ));
        } else {
            entry.refuse("name the device by its path, such as /dev/ttyUSB0");
        }
    }
    mounts
}

/// An entry of `volumes_from`.
struct SourceService<'a> {
    service: Setting<'a>,
    is_read_only: bool,
}

/// The last entry comes first, because it wins.
fn source_services<'a>(service: &Setting<'a>, services: &[Setting<'a>]) -> Vec<SourceService<'a>> {
    let mut sources = Vec::new();
    for entry in service.get("volumes_from").children().iter().rev() {
        let name = entry.text().trim_end_matches(":ro").trim_end_matches(":rw");
        let other = services
            .iter()
            .find(|other| other.key() == name)
            .or(referenced(name, services));
        let Some(other) = other.filter(|other| !other.get("volumes_from").is_set()) else {
            entry.refuse("must name a service of the project that has no `volumes_from` itself; use a named volume in both");
            continue;
        };

        // The volumes of its image exist only once it has started. A container's name implies no dependency.
        if !service.get("depends_on").get(other.key()).is_set() {
            entry.refuse(format!("name the service instead: {}", other.key()));
        }
        sources.push(SourceService {
            service: other.clone(),
            is_read_only: entry.text().ends_with(":ro"),
        });
    }
    sources
}

/// The mounts of `volumes_from` that the file lists.
fn inherited<'a>(
    service: &Setting<'a>,
    services: &[Setting<'a>],
    options: &TranslateOptions,
) -> Vec<Mount<'a>> {
    let mut mounts = Vec::new();
    for source in source_services(service, services) {
        let listed = volumes(&source.service, options).into_iter();
        mounts.extend(listed.map(|mount| Mount {
            service: service.key().to_owned(),
            read_only: mount.read_only || source.is_read_only,
            ..mount
        }));
    }
    mounts
}

/// Where the node finds the other mounts of `volumes_from`, which only an image declares.
pub fn inherited_directories<'a>(
    service: &Setting<'a>,
    services: &[Setting<'a>],
) -> Vec<VolumesFrom> {
    let directory = |source: SourceService| VolumesFrom {
        directory: names::anonymous_directory(source.service.key()),
        is_read_only: source.is_read_only,
    };
    source_services(service, services)
        .into_iter()
        .map(directory)
        .collect()
}

/// Whether the path holds no data, and serves the same purpose on every board.
pub fn is_portable(path: &Path) -> bool {
    PORTABLE_PATHS
        .split(' ')
        .any(|prefix| path.starts_with(prefix))
}

/// The path as a file would write it on any system: `./data` or `../data`.
pub fn relative_to(directory: &Path, path: &Path) -> PathBuf {
    let shared = directory
        .iter()
        .zip(path)
        .take_while(|(ours, theirs)| ours == theirs)
        .count();
    let mut names = match directory.iter().count() - shared {
        0 => vec![OsStr::new(".")],
        levels => vec![OsStr::new(".."); levels],
    };
    names.extend(path.iter().skip(shared));
    names.join(OsStr::new("/")).into()
}
