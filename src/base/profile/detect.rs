//! Selects the firmware profile for a board.

use super::Profile;
use std::fs;
use std::path::Path;

/// The files of `firmware-profiles/`, compiled in. The profile with the longest matching model prefix wins.
const PROFILE_FILES: [&str; 9] = [
    include_str!("../../../firmware-profiles/pi-zero.toml"),
    include_str!("../../../firmware-profiles/pi-zero-2-w.toml"),
    include_str!("../../../firmware-profiles/pi-3.toml"),
    include_str!("../../../firmware-profiles/pi-4.toml"),
    include_str!("../../../firmware-profiles/pi-5.toml"),
    include_str!("../../../firmware-profiles/generic-armv7.toml"),
    include_str!("../../../firmware-profiles/generic-aarch64.toml"),
    include_str!("../../../firmware-profiles/generic-riscv64.toml"),
    include_str!("../../../firmware-profiles/generic-x86_64.toml"),
];

/// File with the board's model name, relative to the root directory.
const MODEL_PATH: &str = "proc/device-tree/model";

/// Why no profile could be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("there is no profile {name:?}; choose one of: {known}")]
    Unknown { name: String, known: String },
    #[error("cannot parse a built-in profile: {0}; this is a bug, please report it")]
    File(#[from] toml::de::Error),
}

/// All profiles.
pub fn all() -> Result<Vec<Profile>, ProfileError> {
    PROFILE_FILES
        .iter()
        .map(|file| toml::from_str(file).map_err(ProfileError::File))
        .collect()
}

/// The profile with this name (`--profile`).
pub fn named(name: &str) -> Result<Profile, ProfileError> {
    choose(all()?, |profile| profile.name == name, name)
}

/// The TOML source of a profile, with its comments.
pub fn source(name: &str) -> Result<&'static str, ProfileError> {
    let profiles = all()?;
    let place = profiles.iter().position(|profile| profile.name == name);
    let text = place.and_then(|place| PROFILE_FILES.get(place).copied());
    text.ok_or_else(|| unknown(name, &profiles))
}

/// Detects the profile of the board with the root directory `root` (`/`): by the firmware's model name, else by the
/// architecture of this binary.
pub fn detect(root: &Path) -> Result<Profile, ProfileError> {
    let model = fs::read(root.join(MODEL_PATH)).unwrap_or_default();
    // Strings in the device tree end with a zero byte.
    let model = String::from_utf8_lossy(&model);
    for_board(model.trim_end_matches('\0').trim(), std::env::consts::ARCH)
}

/// The profile for a model name and an architecture (as named by Rust).
fn for_board(model: &str, architecture: &str) -> Result<Profile, ProfileError> {
    let profiles = all()?;
    let best = profiles
        .iter()
        .filter_map(|profile| Some((prefix_len(profile, model)?, profile)))
        .max_by_key(|(length, _)| *length);
    if let Some((_, profile)) = best {
        return Ok(profile.clone());
    }
    let name = match architecture {
        "arm" => "generic-armv7",
        "riscv64" => "generic-riscv64",
        "x86" | "x86_64" => "generic-x86_64",
        _ => "generic-aarch64",
    };
    choose(profiles, |profile| profile.name == name, name)
}

fn prefix_len(profile: &Profile, model: &str) -> Option<usize> {
    let matching = profile.models.iter().filter(|p| model.starts_with(*p));
    matching.map(String::len).max()
}

fn choose(
    profiles: Vec<Profile>,
    wanted: impl Fn(&Profile) -> bool,
    name: &str,
) -> Result<Profile, ProfileError> {
    let found = profiles.iter().find(|profile| wanted(profile)).cloned();
    found.ok_or_else(|| unknown(name, &profiles))
}

fn unknown(name: &str, profiles: &[Profile]) -> ProfileError {
    let known: Vec<&str> = profiles.iter().map(|p| p.name.as_str()).collect();
    ProfileError::Unknown {
        name: name.to_owned(),
        known: known.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn profiles_have_sensible_limits() {
        let profiles = all().unwrap();
        for p in &profiles {
            let n = &p.name;
            assert!((2 * MIB..=4 * MIB).contains(&p.store.cache_bytes), "{n}");
            assert!((256..=8192).contains(&p.store.history_entries), "{n}");
            assert!(p.store.history_bytes as u64 <= 4 * MIB, "{n}");
            assert!((500..=10_000).contains(&p.store.log_entries), "{n}");
            assert!((100..=30_000).contains(&p.store.flush_ms), "{n}");
            assert!((1..=4).contains(&p.threads.workers), "{n}");
            assert!((4..=16).contains(&p.threads.blocking_max), "{n}");
            let logs = p.logs.file_bytes_max * u64::from(p.logs.files_max);
            assert!((4 * MIB..=50 * MIB).contains(&logs), "{n}");
            // The kubelet needs at least two files: one to write, one to read.
            assert!(p.logs.files_max >= 2, "{n}");
            let in_memory = p.logs.file_bytes_max * u64::from(p.pods_max);
            assert!(
                !p.logs.in_memory || in_memory * 50 <= p.ram_mib * MIB,
                "{n}"
            );
            assert!((10..=110).contains(&p.pods_max), "{n}");
            assert!((1..=3).contains(&p.images.layers_parallel), "{n}");
            assert!(
                !p.description.is_empty() && p.target.contains("linux"),
                "{n}"
            );
            assert_eq!(named(n).unwrap(), *p);
            assert!(source(n).unwrap().contains(&format!("name = {n:?}")));
            // The node's own caches must leave nearly all memory to pods.
            let caches =
                p.store.cache_bytes + p.store.history_bytes as u64 + p.dns.cache_bytes as u64;
            assert!(caches * 50 <= p.ram_mib * MIB, "{n}");
            assert!(p.zram_mib <= p.ram_mib / 2, "{n}");
            assert!(p.watchdog.starts_with("/dev/"), "{n}");
            // A busy ingress connection uses 30 KiB.
            let ingress = p.ingress_connections_max as u64 * 30 * 1024;
            assert!(ingress * 15 <= p.ram_mib * MIB, "{n}");
        }
        let mut names: Vec<_> = profiles.iter().map(|p| &p.name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), PROFILE_FILES.len());
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for file in PROFILE_FILES {
            let lines: Vec<&str> = file.lines().collect();
            let fields = lines
                .iter()
                .enumerate()
                .filter(|(_, line)| !line.starts_with('#'));
            for (number, line) in fields {
                let Some((field, _)) = line.split_once(" = ") else {
                    continue;
                };
                for wrong in [format!("x{line}"), format!("{field} = {{}}")] {
                    let mut lines = lines.clone();
                    lines[number] = &wrong;
                    let read = toml::from_str::<Profile>(&lines.join("\n"));
                    let error = read.unwrap_err().to_string();
                    let place = format!("line {}", number + 1);
                    assert!(error.contains(field) && error.contains(&place), "{error}");
                }
            }
        }
    }

    #[test]
    fn boards_are_recognised() {
        for (model, architecture, name) in [
            ("Raspberry Pi Zero 2 W Rev 1.0", "aarch64", "pi-zero-2-w"),
            ("Raspberry Pi Zero W Rev 1.1", "arm", "pi-zero"),
            ("Raspberry Pi Model B Rev 2", "arm", "pi-zero"),
            ("Raspberry Pi 3 Model B Plus Rev 1.3", "arm", "pi-3"),
            ("Raspberry Pi 4 Model B Rev 1.4", "aarch64", "pi-4"),
            ("Raspberry Pi 400 Rev 1.0", "aarch64", "pi-4"),
            ("Raspberry Pi Compute Module 5 Rev 1.0", "aarch64", "pi-5"),
            ("Raspberry Pi 500 Rev 1.0", "aarch64", "pi-5"),
            ("Radxa ROCK Pi 4B", "aarch64", "generic-aarch64"),
            ("", "arm", "generic-armv7"),
            ("", "x86_64", "generic-x86_64"),
            ("", "riscv64", "generic-riscv64"),
            ("", "loongarch64", "generic-aarch64"),
        ] {
            let found = for_board(model, architecture).unwrap();
            assert_eq!(found.name, name, "{model:?} on {architecture}");
        }
    }

    #[test]
    fn the_model_is_read_below_the_given_root() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("proc/device-tree")).unwrap();
        fs::write(
            root.path().join(MODEL_PATH),
            "Raspberry Pi 5 Model B Rev 1.0\0",
        )
        .unwrap();
        assert_eq!(detect(root.path()).unwrap().name, "pi-5");
        assert!(detect(Path::new("/no/such/root")).is_ok());
    }

    #[test]
    fn an_unknown_name_lists_the_known_ones() {
        let error = named("pi-9").unwrap_err().to_string();
        assert!(
            error.contains("pi-zero-2-w") && error.contains("pi-9"),
            "{error}"
        );
    }
}
