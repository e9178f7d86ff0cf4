//! A server's side of the key exchange X25519MLKEM768 (draft-ietf-tls-ecdhe-mlkem), which ring lacks.
//!
//! Browsers and Go programs send a key share for it. Without it, rustls asks them for one of P-384, which costs a round trip
//! and several times the CPU time.

use ml_kem::{Encapsulate, EncapsulationKey, MlKem768};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_BYTES: usize = 32;

#[derive(Debug)]
pub struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(Error::General(
            "X25519MLKEM768 is implemented only for servers".to_owned(),
        ))
    }

    /// In both shares and in the secret, the part of ML-KEM comes first.
    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let invalid = || Error::from(PeerMisbehaved::InvalidKeyShare);
        let (key, curve_share) = client_share
            .split_last_chunk::<X25519_SHARE_BYTES>()
            .ok_or_else(invalid)?;
        let key = key.try_into().map_err(|_| invalid())?;
        let key = EncapsulationKey::<MlKem768>::new(key).map_err(|_| invalid())?;

        let curve = X25519.start_and_complete(curve_share)?;
        let (ciphertext, secret) = key.encapsulate_with_rng(&mut rand::rng());

        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_slice(), &curve.pub_key].concat(),
            secret: [secret.as_slice(), curve.secret.secret_bytes()]
                .concat()
                .into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn ffdhe_group(&self) -> Option<rustls::ffdhe_groups::FfdheGroup<'static>> {
        None
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ml_kem::{Decapsulate, Kem, KeyExport};

    #[test]
    fn the_client_derives_the_same_secret() {
        let (private, public) = MlKem768::generate_keypair_from_rng(&mut rand::rng());
        let curve = X25519.start().unwrap();
        let share = [public.to_bytes().as_slice(), curve.pub_key()].concat();

        let server = X25519MlKem768.start_and_complete(&share).unwrap();

        let (ciphertext, curve_share) = server.pub_key.split_at(1088);
        let first = private.decapsulate(ciphertext.try_into().unwrap());
        let second = curve.complete(curve_share).unwrap();
        let expected = [first.as_slice(), second.secret_bytes()].concat();
        assert_eq!(server.secret.secret_bytes(), expected);
    }

    #[test]
    fn invalid_shares_are_refused() {
        let share = |key: &[u8], curve_share: u8| [key, &[curve_share; 32]].concat();
        assert!(
            X25519MlKem768
                .start_and_complete(&share(&[1; 1184], 9))
                .is_ok()
        );

        for (fault, share) in [
            ("empty", Vec::new()),
            ("short", share(&[1; 1183], 9)),
            ("long", share(&[1; 1185], 9)),
            ("beyond the modulus", share(&[0xff; 1184], 9)),
            ("a point of small order", share(&[1; 1184], 0)),
        ] {
            let result = X25519MlKem768.start_and_complete(&share);
            assert!(result.is_err(), "{fault}");
        }
    }
}
