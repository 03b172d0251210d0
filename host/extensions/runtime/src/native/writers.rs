//! Detection of a process that has a file open for writing.

use std::fs::File;

/// Returns whether any process has the file open for writing, or `None` if the system does not tell. Linux tells the
/// file's owner, on a local file system.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "takes a file lease")]
pub fn is_open_for_writing(file: &File) -> Option<bool> {
    use std::os::fd::AsRawFd as _;

    const F_SETSIG: libc::c_int = 10;
    /// NFS, CIFS and SMB 2 refuse a lease that their server has not granted.
    const NETWORK_FILE_SYSTEMS: [u64; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];

    if NETWORK_FILE_SYSTEMS.contains(&u64::try_from(rustix::fs::fstatfs(file).ok()?.f_type).ok()?) {
        return None;
    }
    // SAFETY: The descriptor is open, and these commands take an integer.
    let set = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    // A writer that opens the file during the lease causes a signal. This one is ignored by default.
    if set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_RDLCK) {
        set(libc::F_SETLEASE, libc::F_UNLCK);
        return Some(false);
    }
    (std::io::Error::last_os_error().kind() == std::io::ErrorKind::WouldBlock).then_some(true)
}

/// Only Linux tells whether a file is open for writing.
#[cfg(not(target_os = "linux"))]
pub fn is_open_for_writing(_: &File) -> Option<bool> {
    None
}
