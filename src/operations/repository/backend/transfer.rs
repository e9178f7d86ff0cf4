//! Streams the files of a restic repository to and from its server. restic checks them, and repeats what fails.

use super::http::{Request, Variables};
use super::{Folder, Listing, rest, s3};
use crate::{Error, FileId};
use axum::body::Body;
use coracle_client::outside::Response;
use http::{Method, StatusCode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum File {
    Config,
    In(Folder, FileId),
}

pub struct Upload {
    /// S3 signs it, and refuses another body.
    pub digest: FileId,
    pub bytes: u64,
    pub body: Body,
}

pub enum Operation {
    Read { range: Option<String> },
    Write(Upload),
    Remove,
}

impl Operation {
    pub fn method(&self, for_uploads: Method) -> Method {
        match self {
            Operation::Read { .. } => Method::GET,
            Operation::Write(_) => for_uploads,
            Operation::Remove => Method::DELETE,
        }
    }

    /// Adds its headers to the request, and returns its body.
    pub(super) fn complete(self, request: &mut Request) -> Option<Upload> {
        match self {
            Operation::Read { range } => {
                request.headers.extend(range.map(|range| ("range", range)));
                None
            }
            Operation::Write(upload) => Some(upload),
            Operation::Remove => None,
        }
    }
}

pub enum Outcome {
    Done(Response),
    /// The server has said that it lacks this file.
    Absent,
    Refused {
        status: StatusCode,
        /// It counts only for an upload.
        is_full: bool,
        error: Error,
    },
}

pub enum Remote {
    S3(s3::Bucket),
    Rest(rest::Server),
}

impl Remote {
    pub fn new(location: &str, variables: &Variables) -> Result<Remote, Error> {
        if let Some(address) = location.strip_prefix("s3:") {
            s3::Bucket::new(address, variables).map(Remote::S3)
        } else if let Some(address) = location.strip_prefix("rest:") {
            rest::Server::new(address, variables).map(Remote::Rest)
        } else {
            Err(Error::Location("it must begin with s3:, rest: or /"))
        }
    }

    pub async fn create(&self) -> Result<(), Error> {
        match self {
            Remote::S3(bucket) => bucket.create().await,
            Remote::Rest(server) => server.create().await,
        }
    }

    /// A missing bucket is an error, because restic would take an empty list for lost data.
    pub async fn list(&self, folder: Folder) -> Result<Listing, Error> {
        let missing = || Error::Server("that the bucket does not exist".to_owned());
        match self {
            Remote::S3(bucket) => bucket.list(folder).await?.ok_or_else(missing),
            Remote::Rest(server) => server.list(folder).await,
        }
    }

    pub async fn transfer(&self, file: File, operation: Operation) -> Result<Outcome, Error> {
        match self {
            Remote::S3(bucket) => bucket.transfer(file, operation).await,
            Remote::Rest(server) => server.transfer(file, operation).await,
        }
    }
}
