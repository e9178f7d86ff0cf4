//! Reads tokens and keys from files, in the forms in which other tools write them. Errors never quote a file.

use data_encoding::BASE64_NOPAD;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("expected one token or key, alone or as NAME=VALUE")]
    NotOneValue,
    #[error("the key is not base64")]
    NotBase64,
    #[error(
        "expected one TSIG key: from `tsig-keygen` or `keymgr -t`, or as ALGORITHM:NAME:SECRET"
    )]
    NotOneKey,
    #[error("the key's algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512")]
    Algorithm,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TsigKey {
    pub name: String,
    pub algorithm: Algorithm,
    pub secret: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    Sha256,
    Sha384,
    Sha512,
}

fn lines(file: &str) -> impl Iterator<Item = &str> {
    let uncommented = file.lines().filter_map(|line| line.split('#').next());
    uncommented
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("// "))
}

/// It also drops the padding of base64.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| letter.is_whitespace() || "\"'{};:=,".contains(letter))
        .filter(|word| !word.is_empty())
}

/// The value on the only line, or on the only one that has `hint`.
fn value<'a>(file: &'a str, hint: &str) -> Result<&'a str, CredentialError> {
    let mut candidates: Vec<&str> = lines(file).collect();
    if candidates.len() > 1 {
        candidates.retain(|line| line.to_ascii_lowercase().contains(hint));
    }

    let [line] = candidates.as_slice() else {
        return Err(CredentialError::NotOneValue);
    };
    let has_name = line.contains(['=', ':']) || line.starts_with("Bearer ");
    let last = words(line)
        .last()
        .filter(|_| has_name || words(line).count() == 1);
    last.filter(|word| word.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or(CredentialError::NotOneValue)
}

/// Takes both alphabets.
fn base64(word: &str) -> Result<Vec<u8>, CredentialError> {
    let standard = word.replace('-', "+").replace('_', "/");
    BASE64_NOPAD
        .decode(standard.as_bytes())
        .map_err(|_| CredentialError::NotBase64)
}

pub fn api_token(file: &str) -> Result<String, CredentialError> {
    let token = value(file, "token")?;
    if file.contains(&format!("{token}=")) {
        // A variable without a value.
        return Err(CredentialError::NotOneValue);
    }
    Ok(token.to_owned())
}

pub fn external_account_key(file: &str) -> Result<Vec<u8>, CredentialError> {
    base64(value(file, "mac")?)
}

/// Reads the forms of BIND, Knot, certbot and `nsupdate -y`.
pub fn tsig_key(file: &str) -> Result<TsigKey, CredentialError> {
    let all: Vec<&str> = lines(file)
        .flat_map(words)
        .map(|word| word.trim_start_matches("dns_rfc2136_"))
        .collect();
    let after = |keyword: &str| {
        let mut rest = all.iter().copied().skip_while(|word| *word != keyword);
        rest.nth(1).ok_or(CredentialError::NotOneKey)
    };
    if all.iter().filter(|word| **word == "algorithm").count() > 1 {
        return Err(CredentialError::NotOneKey);
    }

    let [algorithm, name, secret] = match all.as_slice() {
        &[algorithm, name, secret] => [algorithm, name, secret],
        ["key", name, ..] if *name != "-" => [after("algorithm")?, *name, after("secret")?],
        _ => [
            after("algorithm")?,
            after("id").or_else(|_| after("name"))?,
            after("secret")?,
        ],
    };
    hickory_proto::rr::Name::from_ascii(name).map_err(|_| CredentialError::NotOneKey)?;

    Ok(TsigKey {
        name: name.to_ascii_lowercase(),
        algorithm: match algorithm.to_ascii_lowercase().trim_end_matches('.') {
            "hmac-sha256" => Algorithm::Sha256,
            "hmac-sha384" => Algorithm::Sha384,
            "hmac-sha512" => Algorithm::Sha512,
            _ => return Err(CredentialError::Algorithm),
        },
        secret: base64(secret)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::{BASE64, BASE64URL_NOPAD};
    use proptest::prelude::*;

    #[test]
    fn tokens_are_read_as_people_save_them() {
        for file in [
            "a-b_c",
            "\r\n a-b_c \r\n",
            "Bearer a-b_c",
            "# mine\ndns_cloudflare_api_token = a-b_c\n",
            "CF_EMAIL=a@b.test\nexport CF_Token=\"a-b_c\" # new",
        ] {
            assert_eq!(api_token(file).as_deref(), Ok("a-b_c"), "{file}");
        }
        for file in [
            "",
            "a\nb",
            "two words",
            "CF_TOKEN=",
            "A_TOKEN=a\nB_TOKEN=b",
            "“a”",
        ] {
            assert_eq!(api_token(file), Err(CredentialError::NotOneValue), "{file}");
        }
    }

    #[test]
    fn unusable_keys_are_refused() {
        let two = "key a { algorithm hmac-sha256; secret \"YQ==\"; };".repeat(2);
        for (file, error) in [
            ("hmac-md5:a:YQ==", CredentialError::Algorithm),
            ("hmac-sha256:a:?", CredentialError::NotBase64),
            ("YQ==", CredentialError::NotOneKey),
            (two.as_str(), CredentialError::NotOneKey),
        ] {
            assert_eq!(tsig_key(file).err(), Some(error), "{file}");
        }
    }

    proptest! {
        #[test]
        fn every_form_gives_the_same_key(secret in prop::collection::vec(any::<u8>(), 16..65)) {
            let encoded = BASE64.encode(&secret);
            for file in [
                format!("// mine\nkey \"Acme\" {{\n\talgorithm hmac-sha512;\n\tsecret \"{encoded}\";\n}};\n"),
                format!("# hmac-sha512:acme:{encoded}\nkey:\n  - id: acme\n    algorithm: hmac-sha512\n    secret: {encoded}\n"),
                format!("dns_rfc2136_name = acme\ndns_rfc2136_secret = {encoded}\ndns_rfc2136_algorithm = HMAC-SHA512"),
                format!("hmac-sha512:acme:{encoded}\r\n"),
            ] {
                let key = tsig_key(&file).unwrap();
                prop_assert_eq!((key.name.as_str(), key.algorithm, &key.secret), ("acme", Algorithm::Sha512, &secret));
            }
            for file in [encoded, format!("EAB_KID=1\nEAB_HMAC_KEY={}", BASE64URL_NOPAD.encode(&secret))] {
                prop_assert_eq!(&external_account_key(&file).unwrap(), &secret);
            }
        }
    }
}
