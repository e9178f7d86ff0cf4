//! The five requests of S3 that a repository needs, with the bucket in the path.

use super::http::{Answer, Connection, Request, Variables, parse_url, variable};
use super::signature::{Credentials, encode};
use super::{File, Folder, Listing, Operation, Outcome};
use crate::error::blocking;
use crate::{Error, FileId};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coracle_client::outside::Url;
use http::{Method, StatusCode};
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

const REGION_DEFAULT: &str = "us-east-1";
/// With 1,000 files each: 100 GB of our chunks, or a claim of over 1 TB. A list is held in memory, also for an agent.
const PAGES_MAX: usize = 100;

#[derive(Debug, PartialEq, Eq)]
struct Address {
    origin: Url,
    bucket: String,
    /// Without slashes at its ends.
    prefix: String,
}

impl Address {
    /// restic takes `http(s)://HOST/BUCKET/PREFIX`, `//HOST/BUCKET/PREFIX` and `HOST/BUCKET/PREFIX`.
    fn parse(text: &str) -> Result<Address, Error> {
        let mut origin = if text.contains("://") {
            parse_url(text)?
        } else {
            parse_url(&format!("https://{}", text.trim_start_matches('/')))?
        };
        if !origin.username().is_empty() || origin.password().is_some() {
            return Err(Error::Location(
                "S3 takes its credentials from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }

        let path = percent_decode_str(origin.path()).decode_utf8_lossy();
        let segments: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let (bucket, prefix) = match segments.split_first() {
            Some((bucket, prefix)) if !prefix.is_empty() => (encode(bucket), prefix.join("/")),
            _ => return Err(Error::Location("it names no bucket")),
        };
        origin.set_path("");
        Ok(Address {
            origin,
            bucket,
            prefix,
        })
    }

    /// The region in `s3.REGION.amazonaws.com` and `s3.REGION.backblazeb2.com`.
    fn region(&self) -> Option<&str> {
        let (region, domain) = self
            .origin
            .host_str()?
            .strip_prefix("s3.")?
            .split_once('.')?;
        matches!(domain, "amazonaws.com" | "backblazeb2.com").then_some(region)
    }

    /// Amazon serves a bucket in the path only at the host of its region.
    fn origin_for(&self, region: &str) -> Url {
        let host = self.origin.host_str().unwrap_or_default();
        let is_amazon = host == "s3.amazonaws.com"
            || self.region().is_some() && host.ends_with("amazonaws.com");

        let mut origin = self.origin.clone();
        if is_amazon {
            let _ = origin.set_host(Some(&format!("s3.{region}.amazonaws.com")));
        }
        origin
    }
}

pub struct Bucket {
    connection: Connection,
    address: Address,
    credentials: Option<Credentials>,
    first_region: String,
    /// The region that the server has asked for.
    named_region: OnceLock<String>,
    /// The server has refused an upload without a checksum, as buckets with Object Lock do.
    needs_checksum: AtomicBool,
}

impl Bucket {
    pub fn new(address: &str, variables: &Variables) -> Result<Bucket, Error> {
        let address = Address::parse(address)?;
        let get = |name| variable(variables, name).map(str::to_owned);
        let names = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
        ];

        let credentials = match names.map(get) {
            [Some(key_id), Some(secret), session_token] => Some(Credentials {
                key_id,
                secret,
                session_token,
            }),
            [None, None, _] => None,
            _ => {
                return Err(Error::Location(
                    "S3 needs both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                ));
            }
        };
        let region = variable(variables, "AWS_DEFAULT_REGION").or(address.region());
        let first_region = region.unwrap_or(REGION_DEFAULT).to_owned();
        if !is_region(&first_region) {
            return Err(Error::Location("AWS_DEFAULT_REGION is not a region's name"));
        }

        Ok(Bucket {
            connection: Connection::new(variables, names.into_iter().filter_map(get).collect())?,
            address,
            credentials,
            first_region,
            named_region: OnceLock::new(),
            needs_checksum: AtomicBool::new(false),
        })
    }

    /// A key that is limited to its bucket may not create it, so this looks first.
    pub async fn create(&self) -> Result<(), Error> {
        if self.list_page(Folder::Markers, None).await?.is_some() {
            return Ok(());
        }

        let mut request = self.request(Method::PUT, Folder::Markers, None);
        if self.region() != REGION_DEFAULT {
            request.body = Bytes::from(format!(
                "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                 <LocationConstraint>{}</LocationConstraint></CreateBucketConfiguration>",
                self.region()
            ));
        }
        self.send(request, &["BucketAlreadyOwnedByYou"])
            .await
            .map(drop)
    }

    /// `None`: the bucket does not exist.
    pub async fn list(&self, folder: Folder) -> Result<Option<Listing>, Error> {
        let mut listing = Listing::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let Some(page) = self.list_page(folder, token.as_deref()).await? else {
                return Ok(None);
            };
            token = read_page(page.text(), &mut listing)?;
            if token.is_none() {
                return Ok(Some(listing));
            }
        }
        Err(Error::Server(
            "with over 100,000 files in a folder".to_owned(),
        ))
    }

    /// `None`: the bucket does not exist.
    async fn list_page(
        &self,
        folder: Folder,
        token: Option<&str>,
    ) -> Result<Option<Answer>, Error> {
        let prefix = encode(&format!("{}/{}/", self.address.prefix, folder.name()));
        let start = token.map(|token| format!("continuation-token={}&", encode(token)));
        let query = format!("{}list-type=2&prefix={prefix}", start.unwrap_or_default());

        let mut request = self.request(Method::GET, folder, None);
        request.url.set_query(Some(&query));
        self.send(request, &["NoSuchBucket"]).await
    }

    pub async fn get(&self, folder: Folder, id: FileId) -> Result<Option<Vec<u8>>, Error> {
        let request = self.request(Method::GET, folder, Some(id));
        let answer = self.send(request, &["NoSuchKey"]).await?;
        Ok(answer.map(|answer| answer.body))
    }

    pub async fn put(&self, folder: Folder, id: FileId, content: Bytes) -> Result<(), Error> {
        let mut request = self.request(Method::PUT, folder, Some(id));
        request.body = content.clone();

        // Buckets with Object Lock demand it.
        let checksum = blocking(move || Ok(STANDARD.encode(Md5::digest(&content)))).await?;
        request.headers.insert("content-md5", checksum);
        self.send_with(request, id, &[]).await.map(drop)
    }

    pub async fn remove(&self, folder: Folder, id: FileId) -> Result<(), Error> {
        let request = self.request(Method::DELETE, folder, Some(id));
        self.send(request, &["NoSuchKey"]).await.map(drop)
    }

    /// An upload cannot be sent twice, so what its refusal teaches serves the client's next try.
    pub async fn transfer(&self, file: File, operation: Operation) -> Result<Outcome, Error> {
        let path = match file {
            File::Config => "config".to_owned(),
            File::In(folder, id) => folder.path(id),
        };
        let method = operation.method(Method::PUT);
        let mut request = self.request_for(method, Folder::Chunks, Some(&path));
        let upload = operation.complete(&mut request);
        let digest = upload.as_ref().map(|upload| upload.digest);

        // The MD5 of a stream is not known in advance, and not all servers accept this header.
        if let Some(digest) = digest.filter(|_| self.needs_checksum.load(Ordering::Relaxed)) {
            let checksum = STANDARD.encode(digest.0);
            request.headers.insert("x-amz-checksum-sha256", checksum);
        }
        let payload = digest.unwrap_or_else(|| FileId::of(b""));
        let region = self.region();
        self.sign(&mut request, payload);
        let mut result = self.connection.stream(&request, upload).await?;

        if let Err(answer) = &result
            && self.follow_region(answer, region, &mut request)
        {
            if digest.is_some() {
                return Err(Error::Server("with another region".to_owned()));
            }
            self.sign(&mut request, payload);
            result = self.connection.stream(&request, None).await?;
        }

        let answer = match result {
            Ok(response) => return Ok(Outcome::Done(response)),
            Err(answer) => answer,
        };
        if element(answer.text(), "Code") == Some("NoSuchKey") {
            return Ok(Outcome::Absent);
        }
        let words = error_words(&answer);
        if answer.status == StatusCode::BAD_REQUEST && words.to_lowercase().contains("md5") {
            self.needs_checksum.store(true, Ordering::Relaxed);
        }
        Ok(self.connection.refused(answer.status, &words))
    }

    fn sign(&self, request: &mut Request, payload: FileId) {
        if let Some(credentials) = &self.credentials {
            let now = coracle_object::clock::now();
            credentials.sign(request, payload, self.region(), now);
        }
    }

    /// If the answer names another region than `tried`, it takes the request there.
    fn follow_region(&self, answer: &Answer, tried: &str, request: &mut Request) -> bool {
        let Some(named) = named_region(answer).filter(|named| *named != tried) else {
            return false;
        };
        let region = self.named_region.get_or_init(|| named.to_owned());
        let origin = self.address.origin_for(region);
        let _ = request.url.set_host(origin.host_str());
        true
    }

    fn region(&self) -> &str {
        self.named_region.get().unwrap_or(&self.first_region)
    }

    fn request(&self, method: Method, folder: Folder, id: Option<FileId>) -> Request {
        self.request_for(method, folder, id.map(|id| folder.path(id)).as_deref())
    }

    fn request_for(&self, method: Method, folder: Folder, path: Option<&str>) -> Request {
        let Address { bucket, prefix, .. } = &self.address;
        let key = path.map(|path| format!("{prefix}/{path}"));
        let segments: Vec<String> = key.unwrap_or_default().split('/').map(encode).collect();

        let mut url = self.address.origin_for(self.region());
        url.set_path(&format!("/{bucket}/{}", segments.join("/")));
        Request::new(method, url, folder)
    }

    async fn send(&self, request: Request, expected: &[&str]) -> Result<Option<Answer>, Error> {
        let payload = FileId::of(&request.body);
        self.send_with(request, payload, expected).await
    }

    /// `None`: the server has answered with one of the `expected` error codes.
    async fn send_with(
        &self,
        mut request: Request,
        payload: FileId,
        expected: &[&str],
    ) -> Result<Option<Answer>, Error> {
        let sign = |request: &mut Request| self.sign(request, payload);
        let region = self.region();
        let mut answer = self.connection.send(&mut request, &sign).await?;

        if self.follow_region(&answer, region, &mut request) {
            answer = self.connection.send(&mut request, &sign).await?;
        }
        if answer.status.is_success() {
            return Ok(Some(answer));
        }

        if element(answer.text(), "Code").is_some_and(|code| expected.contains(&code)) {
            return Ok(None);
        }
        Err(self
            .connection
            .refusal(answer.status, &error_words(&answer)))
    }
}

fn error_words(answer: &Answer) -> String {
    let words = ["Code", "Message"].map(|name| element(answer.text(), name));
    let words: Vec<String> = words.into_iter().flatten().map(unescape).collect();
    words.join(": ")
}

fn named_region(answer: &Answer) -> Option<&str> {
    if answer.status.is_success() || answer.status == StatusCode::NOT_FOUND {
        return None;
    }
    let header = answer.headers.get("x-amz-bucket-region");
    let named = header.and_then(|value| value.to_str().ok());
    named
        .or_else(|| element(answer.text(), "Region"))
        .filter(|name| is_region(name))
}

fn is_region(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Adds the files of a page, and returns the token of the next one.
fn read_page(page: &str, listing: &mut Listing) -> Result<Option<String>, Error> {
    let invalid = || Error::Server("with no list of S3".to_owned());
    if !page.trim_end().ends_with("</ListBucketResult>") {
        return Err(invalid());
    }

    for entry in elements(page, "Contents") {
        let key = element(entry, "Key").ok_or_else(invalid)?;
        let size = element(entry, "Size").and_then(|size| size.parse().ok());
        let id = key.rsplit('/').next().and_then(FileId::parse);
        listing.extend(id.map(|id| (id, size)));
    }
    match (
        element(page, "IsTruncated"),
        element(page, "NextContinuationToken"),
    ) {
        (Some("false"), _) => Ok(None),
        (Some("true"), Some(token)) => Ok(Some(unescape(token))),
        _ => Err(invalid()),
    }
}

/// The contents of the XML elements with this name. Those that we read have no attributes, and are not nested.
fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let mut rest = xml;
    std::iter::from_fn(move || {
        let (content, after) = rest.split_once(&start)?.1.split_once(&end)?;
        rest = after;
        Some(content)
    })
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).next()
}

fn unescape(text: &str) -> String {
    const ENTITIES: [(&str, &str); 7] = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    let replace = |text: String, (entity, letter)| text.replace::<&str>(entity, letter);
    ENTITIES.into_iter().fold(text.to_owned(), replace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn addresses_are_read_as_by_restic() {
        for (text, expected) in [
            ("http://h:8333/b/_c", "http://h:8333/ b _c"),
            ("https://h/b//my site/_c", "https://h/ b my site/_c"),
            ("//h:9000/b/_c", "https://h:9000/ b _c"),
            ("s3.amazonaws.com/b/_c", "https://s3.r.amazonaws.com/ b _c"),
            (
                "s3.x.amazonaws.com/b/_c",
                "https://s3.r.amazonaws.com/ b _c",
            ),
            (
                "s3.x.backblazeb2.com/b/_c",
                "https://s3.x.backblazeb2.com/ b _c",
            ),
            ("https://h/_c", ""),
            ("https://key:secret@h/b/_c", ""),
            ("ftp://h/b/_c", ""),
        ] {
            let found = Address::parse(text)
                .map(|at| format!("{} {} {}", at.origin_for("r"), at.bucket, at.prefix));
            assert_eq!(found.unwrap_or_default(), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_page_is_read_whole_or_refused(
            sizes in prop::collection::btree_set(any::<u64>(), 0..4),
            token in prop::option::of("[a-z&<>=]{1,8}"),
            cut in any::<prop::sample::Index>(),
        ) {
            let file = |size: u64| (FileId::of(&size.to_le_bytes()), Some(size));
            let entries: String = sizes.iter().map(|size| {
                format!("<Contents><Key>p/{}</Key><Size>{size}</Size></Contents>", file(*size).0)
            }).collect();
            let escaped = token.clone().unwrap_or_default().replace('&', "&amp;").replace('<', "&lt;");
            let page = format!(
                "<ListBucketResult><IsTruncated>{}</IsTruncated><NextContinuationToken>{escaped}\
                 </NextContinuationToken>{entries}</ListBucketResult>",
                token.is_some()
            );

            let mut listing = Listing::new();
            prop_assert_eq!(read_page(&page, &mut listing).unwrap(), token);
            prop_assert_eq!(&listing, &sizes.into_iter().map(file).collect());
            prop_assert!(read_page(page.split_at(cut.index(page.len())).0, &mut listing).is_err());
        }
    }
}
