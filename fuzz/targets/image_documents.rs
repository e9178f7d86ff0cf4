//! Documents that a registry sends before the layers: manifests, indexes and configurations; and the node's
//! `registries.yaml`.

use coracle_image::{Keyring, formats};
use coracle_oci::Reference;

pub fn run(bytes: &[u8]) {
    let _ = formats::check_manifest(bytes);
    let _ = formats::check_configuration(bytes, 1);
    let mut keyring = Keyring::default();
    let _ = keyring.add_docker_config(bytes);
    let _ = keyring.lookup("registry.example:5000", "team/a");
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = formats::check_registries(text);
        // A parsed name, printed and parsed again, must stay the same.
        if let Ok(name) = Reference::parse(text) {
            let key = name.store_key();
            assert_eq!(
                Reference::parse(&key).map(|again| again.store_key()).ok(),
                Some(key)
            );
        }
    }
}
