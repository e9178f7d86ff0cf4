//! Reads a folder. Each file or directory in it is an entry, whose objects are applied and removed together.

use crate::compose::release::{Declared, ReleaseLoader};
use crate::compose::{self, ProjectSource};
use crate::manifest::ObjectId;
use crate::order::{routes_last, sort_objects};
use crate::{charts, documents};
use anyhow::{Context, ensure};
use coracle_kustomize::{self as kustomize, Budget, Found};
use coracle_object::{json_fields, names, text};
use data_encoding::HEXLOWER;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Most entries of a folder; each has an object in the cluster.
const ENTRIES_MAX: usize = 1000;
/// Most objects of an entry. Their names have to fit into one object, which has at most 3 MiB.
const OBJECTS_MAX: usize = 10_000;
/// The memory of the objects of one entry, which are held while they are applied. Typical YAML takes five times its size.
const ENTRY_BYTES_MAX: usize = 64 << 20;
/// The size that each file and directory counts as. Links can lead to the same directories again and again.
const PATH_BYTES: usize = 2048;
/// Deepest directory in an entry.
const DEPTH_MAX: usize = 16;
/// Hex digits that tell names apart.
const NAME_HASH_DIGITS: usize = 8;

/// A folder's current content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    pub path: PathBuf,
    /// Where the file system with the folder is mounted; empty if there is no folder, or if that is unknown.
    pub mount_point: String,
    /// The error says why the folder cannot be read. That does not mean that it is empty.
    pub entries: Result<Vec<Entry>, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The name of its Manifest.
    pub name: String,
    pub path: PathBuf,
    /// The checksum of its objects, or what is wrong with them.
    pub content: Result<String, String>,
    /// It has no valid manifests, but a Compose project uses it.
    pub is_project_file: bool,
}

/// Objects, and the warnings about their files.
#[derive(Debug, Default)]
pub struct Rendered {
    pub objects: Vec<Value>,
    pub warnings: Vec<String>,
}

impl Rendered {
    pub(crate) fn extend(&mut self, other: Rendered) {
        self.objects.extend(other.objects);
        self.warnings.extend(other.warnings);
    }

    /// Warnings count, because an edit may change nothing else.
    pub(crate) fn checksum(&self) -> String {
        let of_objects = checksum(&self.objects);
        if self.warnings.is_empty() {
            return of_objects;
        }
        hex((of_objects + &self.warnings.concat()).as_bytes())
    }
}

/// Reads files, and remembers the directories in which changes may change the result.
#[derive(Debug, Default)]
pub struct Reader {
    directories: RefCell<BTreeSet<PathBuf>>,
    project_files: RefCell<BTreeSet<PathBuf>>,
    /// Loads the Compose projects of a release.
    pub release: Option<ReleaseLoader>,
}

impl Reader {
    pub fn for_release(declared: Declared) -> Reader {
        Reader {
            release: Some(ReleaseLoader::new(declared)),
            ..Reader::default()
        }
    }

    pub fn into_directories(self) -> BTreeSet<PathBuf> {
        self.directories.into_inner()
    }

    #[cfg(target_os = "linux")]
    pub fn read_folder(&self, path: &Path) -> Folder {
        use coracle_host::mounts;

        let find_mount = || {
            let real = path.canonicalize().unwrap_or_default();
            let all = mounts::read().unwrap_or_default();
            let mount = mounts::containing(&all, &real);
            mount.map_or_else(String::new, |mount| mount.point.display().to_string())
        };
        let mount_point = find_mount();
        let mut entries = self.entries(path);
        // Otherwise the empty directory below a new mount would count as the mounted one.
        if entries.is_ok() && find_mount() != mount_point {
            entries = Err(anyhow::anyhow!(
                "its file system has changed while it was read"
            ));
        }
        Folder {
            path: path.to_owned(),
            mount_point,
            entries: entries.map_err(|error| format!("{error:#}")),
        }
    }

    pub fn entries(&self, folder: &Path) -> Result<Vec<Entry>, anyhow::Error> {
        // A new version may come by changing a link.
        for link in folder.ancestors().filter(|path| path.is_symlink()) {
            self.remember(link.parent().unwrap_or(link));
        }
        let mut paths = self.list(folder)?;
        // The folder as a whole may be a kustomization, which then decides what becomes of the other files.
        if let Some(file) = kustomization_in(&paths) {
            paths = vec![file.to_owned()];
        }
        ensure!(
            paths.len() <= ENTRIES_MAX,
            "more than {ENTRIES_MAX} files and directories: put some of them into a directory"
        );

        let mut shared = Vec::new();
        let entries = paths.into_iter().map(|path| {
            let rendered = self.render(&path);
            let used = self.project_files.take().into_iter();
            shared.extend(used.filter(|file| !compose::contains(&path, file)));
            Entry {
                name: object_name(&path.file_name().unwrap_or_default().to_string_lossy()),
                content: match rendered {
                    Ok(rendered) => Ok(rendered.checksum()),
                    Err(error) => Err(format!("{error:#}")),
                },
                path,
                is_project_file: false,
            }
        });
        let mut entries: Vec<Entry> = entries.collect();

        for entry in entries.iter_mut().filter(|entry| entry.content.is_err()) {
            entry.is_project_file = !compose::is_default_file(&entry.path)
                && !compose::is_project(&entry.path)
                && shared
                    .iter()
                    .any(|file| compose::contains(&entry.path, file));
        }
        Ok(entries)
    }

    /// The manifests and directories in a directory, sorted. Hidden files and other extensions are an editor's or for
    /// people.
    fn list(&self, directory: &Path) -> Result<Vec<PathBuf>, anyhow::Error> {
        self.remember(directory);
        let mut paths = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // A link that leads nowhere may lead to a directory again when its disk is mounted.
            let is_directory = kind.is_dir() || kind.is_symlink() && !path.is_file();
            // A HelmChart refers to it.
            if path.join(charts::CHART_FILE).is_file() {
                continue;
            }
            if !name.starts_with('.') && (is_manifest(&name) || is_directory) {
                paths.push(path);
            }
        }
        paths.sort();
        Ok(paths)
    }

    pub fn objects(&self, path: &Path) -> Result<Vec<Value>, anyhow::Error> {
        Ok(self.render(path)?.objects)
    }

    /// Reads the objects of an entry, in the order in which they should be applied.
    pub fn render(&self, path: &Path) -> Result<Rendered, anyhow::Error> {
        let is_kustomization = kustomization_in(&[path.to_owned()]).is_some();
        let budget = Budget::new(ENTRY_BYTES_MAX);
        let folder = path.parent().unwrap_or(path);
        let mut rendered = Rendered::default();
        if is_kustomization {
            rendered.objects = routes_last(self.build(folder, &budget)?);
        } else if compose::is_default_file(path) {
            // The folder's other files stay entries, or adding this one would delete their objects.
            rendered = ProjectSource::new(folder, folder)?.read(self, &budget)?;
        } else {
            self.collect(folder, path, DEPTH_MAX, &budget, &mut rendered)?;
            rendered.objects = sort_objects(rendered.objects);
        }

        let objects = &rendered.objects;
        compose::check_names(objects)?;
        // Editors empty a file before they write it, and a power cut leaves empty files.
        ensure!(
            !objects.is_empty(),
            "there are no objects; to remove those that were here, delete the file"
        );
        ensure!(
            objects.len() <= OBJECTS_MAX,
            "more than {OBJECTS_MAX} objects: use several directories"
        );
        Ok(rendered)
    }

    /// Reads a project's directory or Compose file that is in no manifests folder.
    pub fn single_project(&self, path: &Path) -> Result<Rendered, anyhow::Error> {
        let budget = Budget::new(ENTRY_BYTES_MAX);
        if path.is_file() {
            return ProjectSource::of_file(path)?.read(self, &budget);
        }

        let mut rendered = Rendered::default();
        self.collect(path, path, DEPTH_MAX, &budget, &mut rendered)?;
        Ok(rendered)
    }

    fn collect(
        &self,
        folder: &Path,
        path: &Path,
        depth: usize,
        budget: &Budget,
        rendered: &mut Rendered,
    ) -> Result<(), anyhow::Error> {
        let name = path.display().to_string();
        budget.allocate(PATH_BYTES).with_context(|| name.clone())?;
        let Found::File(_, content) = self.read(path).with_context(|| name.clone())? else {
            ensure!(depth > 0, "{name}: directories are nested too deep");
            let paths = self.list(path).with_context(|| name.clone())?;
            if kustomization_in(&paths).is_some() {
                rendered.objects.extend(self.build(path, budget)?);
                return Ok(());
            }
            if compose::is_project(path) {
                let source = ProjectSource::new(folder, path)?;
                rendered.extend(source.read(self, budget).context(name)?);
                rendered
                    .warnings
                    .extend(compose::skipped_manifests(self, &paths));
                return Ok(());
            }
            return paths
                .iter()
                .try_for_each(|path| self.collect(folder, path, depth - 1, budget, rendered));
        };
        // Comments and spaces take no memory, but time.
        budget
            .allocate(content.len() / 4)
            .with_context(|| name.clone())?;
        let text = text::decode(content).with_context(|| name.clone())?;
        for document in documents::parse_within(&name, &text, budget)? {
            let location = document.location();
            ensure!(
                !document.name().is_empty(),
                "error validating {location}: metadata.name is needed to apply an object"
            );
            let mut object = document.object;
            let directory = path.parent().unwrap_or(path);
            charts::embed(&mut object, directory, &|path| self.read(path))
                .and_then(|()| {
                    budget.allocate(json_fields::text(&object, "/spec/chartContent").len())
                })
                .with_context(|| location)?;
            rendered.objects.push(object);
        }
        Ok(())
    }

    fn build(&self, directory: &Path, budget: &Budget) -> Result<Vec<Value>, anyhow::Error> {
        let objects = kustomize::build_within(directory, &|path| self.read(path), budget);
        let objects = objects.with_context(|| directory.display().to_string())?;

        for object in &objects {
            if let Some(defect) = kustomize::other_formats::defect(object) {
                anyhow::bail!(
                    "{}: {}: {defect}",
                    directory.display(),
                    ObjectId::of(object)
                );
            }
        }
        Ok(objects)
    }

    fn read(&self, path: &Path) -> io::Result<Found> {
        self.remember(path.parent().unwrap_or(path));
        let found = without_writers(path, || kustomize::read_from_disk(path))?;
        // The target of a link changes elsewhere.
        match &found {
            Found::Directory(path) => self.remember(path),
            Found::File(path, _) => self.remember(path.parent().unwrap_or(path)),
        }
        Ok(found)
    }

    /// Records that a project uses the path.
    pub fn add_project_file(&self, path: &Path) {
        self.project_files.borrow_mut().insert(path.to_owned());
        self.remember(path.parent().unwrap_or(path));
    }

    pub fn is_project_file(&self, path: &Path) -> bool {
        let files = self.project_files.borrow();
        files.iter().any(|file| compose::contains(path, file))
    }

    /// Of a directory that is missing, the closest one above it, where it may appear.
    pub fn remember(&self, directory: &Path) {
        let mut above = directory.ancestors();
        if let Some(found) = above.find_map(|path| path.canonicalize().ok()) {
            self.directories.borrow_mut().insert(found);
        }
    }
}

fn kustomization_in(paths: &[PathBuf]) -> Option<&Path> {
    let mut files = paths.iter().filter(|path| !path.is_dir());
    let found = files.find(|path| {
        let name = path.file_name().unwrap_or_default();
        kustomize::FILE_NAMES.iter().any(|known| name == *known)
    });
    found.map(PathBuf::as_path)
}

/// FAT may store names in upper case.
fn is_manifest(name: &str) -> bool {
    let ending = name.rsplit_once('.').map(|(_, ending)| ending);
    let known = ["yaml", "yml", "json"];
    kustomize::FILE_NAMES.contains(&name)
        || ending.is_some_and(|ending| known.iter().any(|known| ending.eq_ignore_ascii_case(known)))
}

/// The name of a file's object: its own if that is valid, and otherwise a similar one that no other file has.
pub fn object_name(file: &str) -> String {
    if names::check_subdomain(file).is_ok() {
        return file.to_owned();
    }
    let fits = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    let similar = file
        .to_lowercase()
        .replace(|letter: char| !fits(letter), "-");
    let mut similar: String = similar.chars().take(200).collect();
    similar = similar.trim_matches('-').to_owned();
    let hash: String = hex(file.as_bytes())
        .chars()
        .take(NAME_HASH_DIGITS)
        .collect();
    if similar.is_empty() {
        return hash;
    }
    format!("{similar}-{hash}")
}

/// Fails if a program writes the file while `read` runs. Only Linux tells that.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn without_writers<T>(path: &Path, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    // Before and after, because a writer may come or go meanwhile.
    #[cfg(target_os = "linux")]
    coracle_host::writers::check_none(path)?;
    let content = read()?;
    #[cfg(target_os = "linux")]
    coracle_host::writers::check_none(path)?;
    Ok(content)
}

/// Comments and line ends do not count.
pub fn checksum(objects: &[Value]) -> String {
    hex(&serde_json::to_vec(objects).unwrap_or_default())
}

pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn config_map(name: &str) -> String {
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n")
    }

    fn names_of(objects: &[Value]) -> Vec<&str> {
        let names = objects
            .iter()
            .map(|object| object["metadata"]["name"].as_str());
        names.map(Option::unwrap).collect()
    }

    #[test]
    fn files_and_directories_are_entries() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let folder = dir.join("manifests");
        let read = || {
            let reader = Reader::default();
            let found = reader.read_folder(&folder);
            (found, reader.into_directories())
        };
        // Where a missing folder would appear is known.
        let (missing, directories) = read();
        assert!(missing.entries.is_err() && missing.mount_point.is_empty());
        assert_eq!(directories, BTreeSet::from([dir.clone()]));

        fs::create_dir_all(folder.join("apps/deep")).unwrap();
        fs::create_dir_all(folder.join("site")).unwrap();
        fs::create_dir(dir.join("base")).unwrap();
        for (file, content) in [
            ("manifests/web.yaml", config_map("web")),
            ("manifests/Old File.YML", config_map("old")),
            ("manifests/empty.yaml", String::new()),
            ("manifests/half.yaml", "apiVersion: v1\nkind: [".to_owned()),
            ("manifests/.hidden.yaml", "x".to_owned()),
            ("manifests/web.yaml~", "x".to_owned()),
            ("manifests/apps/b.yaml", config_map("b")),
            (
                "manifests/apps/deep/a.yaml",
                config_map("a") + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n",
            ),
            (
                "manifests/site/kustomization.yaml",
                "resources: [../../base]\nnamePrefix: my-\n".to_owned(),
            ),
            (
                "base/kustomization.yaml",
                "resources: [c.yaml]\n".to_owned(),
            ),
            ("base/c.yaml", config_map("c")),
        ] {
            fs::write(dir.join(file), content).unwrap();
        }
        let (found, directories) = read();
        let entries = found.entries.clone().unwrap();
        let old = object_name("Old File.YML");
        assert!(old.starts_with("old-file-yml-"), "{old}");
        let want = [
            (old.as_str(), None),
            ("apps", None),
            ("empty.yaml", Some("there are no objects")),
            ("half.yaml", Some("half.yaml\" (document 1, line 2)")),
            ("site", None),
            ("web.yaml", None),
        ];
        assert_eq!(entries.len(), want.len());
        for (entry, (name, problem)) in entries.iter().zip(want) {
            let found = entry.content.as_ref().err();
            let fits = match (found, problem) {
                (Some(found), Some(problem)) => found.contains(problem),
                (found, problem) => found.is_none() && problem.is_none(),
            };
            assert!(fits && entry.name == name, "{entry:?}");
        }
        // Namespaces come first, and the bases of kustomizations are watched too.
        let objects = Reader::default().objects(&folder.join("apps")).unwrap();
        assert_eq!(names_of(&objects), ["shop", "a", "b"]);
        let objects = Reader::default().objects(&folder.join("site")).unwrap();
        assert_eq!(names_of(&objects), ["my-c"]);
        let places = ["base", "manifests", "manifests/apps/deep"];
        assert_eq!(
            places.map(|place| directories.contains(&dir.join(place))),
            [true; 3]
        );

        // A link to a disk that is not mounted is no deleted directory.
        let away = folder.join("usb");
        std::os::unix::fs::symlink("/nowhere/manifests", &away).unwrap();
        let linked = read().0.entries.unwrap();
        let linked = linked.iter().find(|entry| entry.path == away);
        assert!(linked.is_some_and(|entry| entry.content.is_err()));
        fs::remove_file(away).unwrap();

        // A folder may be exchanged by a link.
        std::os::unix::fs::symlink(&folder, dir.join("link")).unwrap();
        let reader = Reader::default();
        let linked = reader.read_folder(&dir.join("link"));
        assert_eq!(linked.entries.unwrap().len(), entries.len());
        assert!(reader.into_directories().contains(&dir));

        // Only what a file means counts.
        let same = format!("\u{feff}# same\r\n{}", config_map("web"));
        fs::write(folder.join("web.yaml"), same).unwrap();
        assert_eq!(read().0, found);
        fs::write(folder.join("web.yaml"), config_map("other")).unwrap();
        assert_ne!(read().0, found);

        // A file that is being copied may end anywhere.
        let web = folder.join("web.yaml");
        let writer = fs::File::options().append(true).open(&web).unwrap();
        let error = Reader::default().objects(&web).unwrap_err();
        assert!(format!("{error:#}").contains("still being written"));
        drop(writer);
        Reader::default().objects(&web).unwrap();

        // A kustomization in the folder itself decides about all files.
        let all = "resources: [web.yaml]\n";
        fs::write(folder.join("kustomization.yaml"), all).unwrap();
        let entries = read().0.entries.unwrap();
        assert_eq!((entries.len(), entries[0].content.is_ok()), (1, true));
    }

    #[test]
    fn names_are_valid_and_differ() {
        let files = [
            "a_b.yaml",
            "a-b.yaml",
            "A-b.yaml",
            "é",
            "..",
            &"x".repeat(255),
        ];
        let made: BTreeSet<String> = files.iter().map(|file| object_name(file)).collect();
        assert_eq!(made.len(), files.len());
        for name in &made {
            names::check_subdomain(name).unwrap();
        }
        assert!(made.contains("a-b.yaml"));
    }

    #[test]
    fn no_entry_runs_away() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        // Each level leads to the next one ten times.
        for level in 0..12 {
            fs::create_dir(dir.join(level.to_string())).unwrap();
            for link in (0..10).filter(|_| level < 11) {
                std::os::unix::fs::symlink(
                    format!("../{}", level + 1),
                    dir.join(format!("{level}/{link}")),
                )
                .unwrap();
            }
        }
        let budget = Budget::new(1 << 20);
        let error = Reader::default()
            .collect(
                dir,
                &dir.join("0"),
                DEPTH_MAX,
                &budget,
                &mut Rendered::default(),
            )
            .unwrap_err();
        assert!(
            format!("{error:#}").contains("bytes of memory"),
            "{error:#}"
        );

        let lists = format!(
            r#"{{"apiVersion": "v1", "kind": "A", "metadata": {{"name": "a"}}, "a": [{}0]}}"#,
            "[0],".repeat(500_000)
        );
        fs::write(dir.join("a.json"), lists).unwrap();
        let error = Reader::default().objects(&dir.join("a.json")).unwrap_err();
        assert!(
            format!("{error:#}").contains("bytes of memory"),
            "{error:#}"
        );
    }
}
