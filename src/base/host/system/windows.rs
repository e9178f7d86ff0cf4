//! Files, memory and signals on Windows.
#![allow(unsafe_code)] // The standard library has no access control lists, and no sizes of disks and memory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::windows::ffi::OsStrExt;
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::AsRawHandle;
use std::path::Path;
use std::ptr::{null_mut, without_provenance_mut};
use windows_sys::Win32::Foundation::{ERROR_SHARING_VIOLATION, FALSE, HANDLE, TRUE};
use windows_sys::Win32::Security::{
    ACL, ACL_REVISION, AddAccessAllowedAce, DACL_SECURITY_INFORMATION, GetTokenInformation,
    InitializeAcl, InitializeSecurityDescriptor, SE_DACL_PROTECTED, SECURITY_DESCRIPTOR,
    SetKernelObjectSecurity, SetSecurityDescriptorControl, SetSecurityDescriptorDacl, TOKEN_USER,
    TokenUser,
};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_ALL_ACCESS, FILE_FLAG_DELETE_ON_CLOSE, FILE_GENERIC_WRITE, FILE_READ_ATTRIBUTES,
    FILE_SHARE_DELETE, GetDiskFreeSpaceExW, WRITE_DAC,
};
use windows_sys::Win32::System::SystemInformation::{GlobalMemoryStatusEx, MEMORYSTATUSEX};
use windows_sys::core::BOOL;

pub use tokio::signal::windows::{
    CtrlC, CtrlClose as Terminations, ctrl_c, ctrl_close as terminations,
};

/// `GetCurrentProcessToken()`, which is an inline function of the SDK.
const PROCESS_TOKEN: HANDLE = without_provenance_mut(-4_isize as usize);

const SECURITY_DESCRIPTOR_REVISION: u32 = 1;

/// Aligned space for a security identifier, which has at most 68 bytes, and the headers before it.
type SidBuffer = [u64; 16];
const SID_BUFFER_BYTES: u32 = size_of::<SidBuffer>() as u32;

/// Until the file is closed, nobody else can open it. So the access that it has inherited at first is of no use.
pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options
        .access_mode(FILE_GENERIC_WRITE | FILE_READ_ATTRIBUTES | WRITE_DAC)
        .share_mode(FILE_SHARE_DELETE)
        .open(path)?;

    restrict_to_user(&file).inspect_err(|_| {
        // It is empty, and would be in the way of the next attempt.
        let _ = std::fs::remove_file(path);
    })?;
    Ok(file)
}

/// Replaces the file's access control list by one entry for this process's user, and ends its inheritance.
fn restrict_to_user(file: &File) -> io::Result<()> {
    let mut user_buffer = SidBuffer::default();
    let mut list_buffer = SidBuffer::default();
    let user = user_buffer.as_mut_ptr().cast::<TOKEN_USER>();
    let list = list_buffer.as_mut_ptr().cast::<ACL>();
    let mut descriptor = SECURITY_DESCRIPTOR::default();
    let descriptor = (&raw mut descriptor).cast();
    let mut length = 0;

    // SAFETY: all buffers are aligned, have the stated size and outlive the calls. Each is read only after it is filled.
    unsafe {
        check(GetTokenInformation(
            PROCESS_TOKEN,
            TokenUser,
            user.cast(),
            SID_BUFFER_BYTES,
            &raw mut length,
        ))?;
        check(InitializeAcl(list, SID_BUFFER_BYTES, ACL_REVISION))?;
        check(AddAccessAllowedAce(
            list,
            ACL_REVISION,
            FILE_ALL_ACCESS,
            (*user).User.Sid,
        ))?;

        check(InitializeSecurityDescriptor(
            descriptor,
            SECURITY_DESCRIPTOR_REVISION,
        ))?;
        check(SetSecurityDescriptorDacl(descriptor, TRUE, list, FALSE))?;
        check(SetSecurityDescriptorControl(
            descriptor,
            SE_DACL_PROTECTED,
            SE_DACL_PROTECTED,
        ))?;
        check(SetKernelObjectSecurity(
            file.as_raw_handle(),
            DACL_SECURITY_INFORMATION,
            descriptor,
        ))
    }
}

/// Windows has no umask: whoever may read the directory's files may read this one.
pub fn make_world_readable(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// Windows has no such call for directories. NTFS keeps their changes in its journal.
pub fn sync_directory(_directory: &Path) -> io::Result<()> {
    Ok(())
}

/// Windows cannot lock a directory, but it deletes this file when its process closes it or ends.
pub fn open_for_lock(directory: &Path) -> Result<File, TryLockError> {
    let opened = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .share_mode(0)
        .custom_flags(FILE_FLAG_DELETE_ON_CLOSE)
        .open(directory.join(".lock"));

    opened.map_err(|error| match error.raw_os_error() {
        Some(code) if code as u32 == ERROR_SHARING_VIOLATION => TryLockError::WouldBlock,
        _ => TryLockError::Error(error),
    })
}

/// The space that this user can still take on the directory's disk.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    // The name of a network share must end with a backslash.
    let name = directory.join("");
    let name: Vec<u16> = name.as_os_str().encode_wide().chain([0]).collect();
    let mut free = 0;

    // SAFETY: the name ends with a zero, and the other results are optional.
    check(unsafe { GetDiskFreeSpaceExW(name.as_ptr(), &raw mut free, null_mut(), null_mut()) })?;
    Ok(free)
}

/// The computer's memory in bytes.
pub fn memory_limit() -> Option<u64> {
    let mut status = MEMORYSTATUSEX {
        dwLength: size_of::<MEMORYSTATUSEX>() as u32,
        ..MEMORYSTATUSEX::default()
    };

    // SAFETY: the structure states its own size.
    check(unsafe { GlobalMemoryStatusEx(&raw mut status) }).ok()?;
    Some(status.ullTotalPhys)
}

fn check(succeeded: BOOL) -> io::Result<()> {
    match succeeded {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_computer_has_memory_and_space() {
        assert!(memory_limit().unwrap() > 1 << 20);
        assert!(free_bytes(&std::env::temp_dir()).unwrap() > 0);
    }
}
