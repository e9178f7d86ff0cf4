//! Encodes log entries: encrypted if they contain a Secret, plain otherwise.

use super::{decode, encode};
use crate::types::Entry;
use bytes::Bytes;
use coracle_store::encrypted_engine::SECRETS;
use coracle_store::encryption_keys::EncryptionKeys;
use coracle_store::engine::EngineError;
use coracle_store::{Op, Txn};
use openraft::EntryPayload;

/// Additional authenticated data of an encrypted record. Its position in the log is in the entry itself.
const CONTEXT: &[u8] = b"log";

pub fn write(keys: &EncryptionKeys, entry: &Entry) -> Result<Vec<u8>, EngineError> {
    let bytes = encode(entry)?;
    let secret = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.txns.iter().any(carries_secret),
        EntryPayload::Blank | EntryPayload::Membership(_) => false,
    };
    if secret {
        keys.encrypt(CONTEXT, &bytes)
    } else {
        Ok(bytes)
    }
}

pub fn read(keys: &EncryptionKeys, bytes: Vec<u8>) -> Result<Entry, EngineError> {
    decode(&keys.decrypt(CONTEXT, Bytes::from(bytes))?)
}

fn carries_secret(txn: &Txn) -> bool {
    let puts = txn.ops.iter().filter_map(|op| match op {
        Op::Put { key, .. } => Some(key),
        Op::Delete { .. } | Op::Check { .. } => None,
    });
    puts.into_iter().any(|key| key.0.starts_with(SECRETS))
}
