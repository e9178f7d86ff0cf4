//! The index of a channel that 0.1.0 has written last.

use crate::{PublicKey, Purpose, Signed};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Origin {
    /// 0.2.0 to 0.4.0 have derived it from the full index. If that is missing, somebody has removed it to hide a
    /// withdrawal or a key change.
    #[serde(default)]
    is_view: bool,
}

/// Whether one of the keys has signed `text` as the channel's only index.
pub fn is_first_index_from(text: &str, signature: &str, keys: &[PublicKey]) -> bool {
    let signed = Signed {
        text: text.to_owned(),
        signature: signature.to_owned(),
    };
    signed.is_from(keys, Purpose::FirstIndex)
        && serde_json::from_str(text).is_ok_and(|origin: Origin| !origin.is_view)
}

#[cfg(test)]
mod tests {
    use crate::index::{Seen, verify};
    use crate::{Purpose, SigningKey};
    use serde_json::json;

    #[test]
    fn a_channel_of_the_first_format_is_read_but_not_a_view_alone() {
        let key = SigningKey::from_seed(&[1; 32]).unwrap();
        for (channel, expected) in [
            (json!({"serial": 7, "releases": []}), Some(7)),
            (json!({"serial": 7, "releases": [], "isView": true}), None),
        ] {
            let signed = key.sign(Purpose::FirstIndex, &channel).unwrap();
            let text = json!({"channel": signed.text, "signature": signed.signature}).to_string();

            let verified = verify(text.as_bytes(), &[key.public()], &Seen::default());
            assert_eq!(verified.ok().map(|read| read.channel.serial), expected);
        }
    }
}
