//! Socket options and controls for which no library has a wrapper.

#![expect(unsafe_code, reason = "no library has wrappers for the options of TCP_REPAIR")]

use std::io;
use std::os::fd::AsRawFd;

use libc::c_int;

/// Sets an option whose value consists of 32-bit words.
pub(super) fn set(
    socket: &impl AsRawFd,
    level: c_int,
    name: c_int,
    value: &[u32],
) -> io::Result<()> {
    let length = size_of_val(value) as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes, all of which belong to `value`.
    check(unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, name, value.as_ptr().cast(), length)
    })
}

/// Reads the first `N` words of an option of TCP.
pub(super) fn get<const N: usize>(socket: &impl AsRawFd, name: c_int) -> io::Result<[u32; N]> {
    let mut value = [0u32; N];
    let mut length = size_of_val(&value) as libc::socklen_t;
    let buffer = value.as_mut_ptr().cast();
    // SAFETY: the kernel writes at most `length` bytes, all of which belong to `value`.
    check(unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, name, buffer, &mut length)
    })?;
    Ok(value)
}

/// The bytes in the send queue, and those of them that were not sent yet.
pub(super) fn send_queue_lengths(socket: &impl AsRawFd) -> io::Result<(usize, usize)> {
    let count = |request| {
        let mut bytes: c_int = 0;
        // SAFETY: both requests write one `c_int`.
        check(unsafe { libc::ioctl(socket.as_raw_fd(), request, &mut bytes) })?;
        usize::try_from(bytes).map_err(io::Error::other)
    };
    Ok((count(libc::TIOCOUTQ)?, count(libc::SIOCOUTQNSD as _)?))
}

fn check(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
