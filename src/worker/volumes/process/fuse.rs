//! A FUSE file system that is one file, without a page cache. The layouts are those of `linux/fuse.h`, version 7.31.
//!
//! A library would bring threads and 16 MiB of buffers for these five requests.

use super::files::{BLOCK_BYTES, CHUNK_BYTES};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
const FUSE_BIG_WRITES: u32 = 1 << 5;
const FOPEN_DIRECT_IO: u32 = 1;
/// Places in a request: the header's fields, those of a read or a write, and a write's data.
const OPCODE_AT: usize = 4;
const UNIQUE_AT: usize = 8;
const OFFSET_AT: usize = 48;
const SIZE_AT: usize = 56;
const DATA_AT: usize = 80;

#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Read {
        offset: u64,
        length: usize,
    },
    /// Its bytes are in [`Fuse::data`] until the next request is received.
    Write {
        offset: u64,
        length: usize,
    },
    Flush,
}

/// Dropping it fails all requests, now and later.
pub struct Fuse {
    pub device: File,
    request: Box<[u8]>,
}

fn field<const N: usize>(request: &[u8], at: usize) -> [u8; N] {
    request
        .get(at..)
        .and_then(<[u8]>::first_chunk)
        .copied()
        .unwrap_or([0; N])
}

/// A structure of zeros with these fields, each at its place.
pub fn structure<const N: usize>(fields: &[(usize, &[u8])]) -> [u8; N] {
    let mut bytes = [0; N];
    for (at, value) in fields {
        bytes
            .iter_mut()
            .skip(*at)
            .zip(*value)
            .for_each(|(byte, value)| *byte = *value);
    }
    bytes
}

impl Fuse {
    /// Mounts the file at `point`. It lasts until it is unmounted and closed.
    pub fn mount(point: &Path) -> io::Result<Fuse> {
        // That of an earlier process, if its helper never came.
        let _ = umount2(point, MntFlags::MNT_DETACH);
        File::create(point)?;
        let device = File::options()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK)
            .open("/dev/fuse")?;
        let options = format!(
            "fd={},rootmode=100600,user_id=0,group_id=0,max_read={CHUNK_BYTES}",
            device.as_raw_fd()
        );
        mount(
            Some("coracle"),
            point,
            Some("fuse"),
            MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOATIME,
            Some(&*options),
        )?;
        Ok(Fuse {
            device,
            request: vec![0; CHUNK_BYTES + BLOCK_BYTES].into(),
        })
    }

    /// The next request and its number. `None`: it was answered here. An error means that the file is gone.
    pub fn receive(&mut self, bytes: u64) -> io::Result<Option<(u64, Operation)>> {
        match self.device.read(&mut self.request) {
            // The request was withdrawn.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::EAGAIN | libc::EINTR | libc::ENOENT)
                ) =>
            {
                return Ok(None);
            }
            result => result?,
        };
        let unique = u64::from_ne_bytes(field(&self.request, UNIQUE_AT));
        let offset = u64::from_ne_bytes(field(&self.request, OFFSET_AT));
        let length = u32::from_ne_bytes(field(&self.request, SIZE_AT)) as usize;
        match u32::from_ne_bytes(field(&self.request, OPCODE_AT)) {
            READ => return Ok(Some((unique, Operation::Read { offset, length }))),
            WRITE => return Ok(Some((unique, Operation::Write { offset, length }))),
            FSYNC => return Ok(Some((unique, Operation::Flush))),
            INIT => {
                let [major, minor, flags, max_write] =
                    [7, 31, FUSE_BIG_WRITES, CHUNK_BYTES as u32].map(u32::to_ne_bytes);
                self.reply(
                    unique,
                    &structure::<64>(&[(0, &major), (4, &minor), (12, &flags), (20, &max_write)]),
                );
            }
            // The attributes are valid for no time, because the volume may grow.
            GETATTR => {
                let ([inode, size], [mode, links]) = (
                    [1, bytes].map(u64::to_ne_bytes),
                    [libc::S_IFREG | 0o600, 1].map(u32::to_ne_bytes),
                );
                self.reply(
                    unique,
                    &structure::<104>(&[(16, &inode), (24, &size), (76, &mode), (80, &links)]),
                );
            }
            OPEN => self.reply(
                unique,
                &structure::<16>(&[(8, &FOPEN_DIRECT_IO.to_ne_bytes())]),
            ),
            RELEASE => self.reply(unique, &[]),
            FORGET | BATCH_FORGET | INTERRUPT => {}
            _ => self.refuse(unique, libc::ENOSYS),
        }
        Ok(None)
    }

    pub fn data(&self, length: usize) -> &[u8] {
        self.request
            .get(DATA_AT..DATA_AT + length)
            .unwrap_or_default()
    }

    pub fn reply_written(&self, unique: u64, length: usize) {
        self.reply(
            unique,
            &structure::<8>(&[(0, &(length as u32).to_ne_bytes())]),
        );
    }

    pub fn reply(&self, unique: u64, body: &[u8]) {
        self.send(unique, 0, body);
    }

    pub fn refuse(&self, unique: u64, error: i32) {
        self.send(unique, -error, &[]);
    }

    fn send(&self, unique: u64, error: i32, body: &[u8]) {
        let header = structure::<16>(&[
            (0, &(16 + body.len() as u32).to_ne_bytes()),
            (4, &error.to_ne_bytes()),
            (8, &unique.to_ne_bytes()),
        ]);
        // It fails only if the request or the file is gone.
        let _ = (&self.device).write_vectored(&[IoSlice::new(&header), IoSlice::new(body)]);
    }
}
