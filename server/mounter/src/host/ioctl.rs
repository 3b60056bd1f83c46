//! The ioctls that rustix does not wrap. All unsafe code of this crate is here.

#![expect(unsafe_code, reason = "rustix has no wrappers for these calls")]

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::{io, ptr};

use rustix::io::{Errno, Result};
use rustix::ioctl::{Ioctl, IoctlOutput, Opcode, opcode};

use super::OpenDevice;

const BLKFLSBUF: Opcode = opcode::none(0x12, 97);
/// `XFS_IOC_GOINGDOWN` and `EXT4_IOC_SHUTDOWN`.
const FS_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const SHUTDOWN_WITHOUT_LOG_FLUSH: u32 = 2;
const FITHAW: Opcode = opcode::read_write::<c_int>(b'X', 120);
const BTRFS_IOC_SCRUB_CANCEL: Opcode = opcode::none(0x94, 28);
const BTRFS_IOC_TREE_SEARCH_V2: Opcode = opcode::read_write::<[u64; SEARCH_WORDS]>(0x94, 17);
/// The size of `struct btrfs_ioctl_search_args_v2`.
const SEARCH_WORDS: usize = 14;
/// Larger than any item, and small enough that a call is short.
const SEARCH_RESULT_WORDS: usize = 8192;
const SG_IO: Opcode = 0x2285;
const SG_DXFER_NONE: c_int = -1;
const SG_DXFER_TO_DEV: c_int = -2;
const SG_DXFER_FROM_DEV: c_int = -3;
const NVME_IOCTL_ID: Opcode = opcode::none(b'N', 0x40);
const NVME_IOCTL_IO_CMD: Opcode = opcode::read_write::<NvmePassthrough>(b'N', 0x43);
const COMMAND_TIMEOUT_MILLISECONDS: u32 = 30_000;

/// An ioctl whose return value matters.
struct Call {
    opcode: Opcode,
    argument: *mut c_void,
}

// SAFETY: the output is only the return value. Callers of `call` vouch for the opcode and its argument.
unsafe impl Ioctl for Call {
    type Output = IoctlOutput;
    const IS_MUTATING: bool = true;

    fn opcode(&self) -> Opcode {
        self.opcode
    }

    fn as_ptr(&mut self) -> *mut c_void {
        self.argument
    }

    unsafe fn output_from_ptr(output: IoctlOutput, _: *mut c_void) -> Result<IoctlOutput> {
        Ok(output)
    }
}

/// # Safety
///
/// `argument`, and every buffer that it points to, must be what the kernel expects for `opcode`.
unsafe fn call<T>(file: &File, opcode: Opcode, argument: *mut T) -> Result<IoctlOutput> {
    // SAFETY: the caller's duty.
    unsafe { rustix::ioctl::ioctl(file, Call { opcode, argument: argument.cast() }) }
}

/// Writes the dirty cached blocks of a block device, and drops all others.
pub fn flush_buffers(device: &File) -> Result<()> {
    // SAFETY: the call has no argument.
    unsafe { call(device, BLKFLSBUF, ptr::null_mut::<c_void>()) }.map(drop)
}

/// Stops the file system of `directory` as a power cut would.
pub fn shut_down(directory: &File) -> Result<()> {
    let mut flags = SHUTDOWN_WITHOUT_LOG_FLUSH;
    // SAFETY: the call reads one `u32`.
    unsafe { call(directory, FS_IOC_SHUTDOWN, &raw mut flags) }.map(drop)
}

/// Undoes `fsfreeze` for the file system of `directory`. Fails with `EINVAL` if it is not frozen.
pub fn thaw(directory: &File) -> Result<()> {
    // SAFETY: the call ignores its argument.
    unsafe { call(directory, FITHAW, ptr::null_mut::<c_void>()) }.map(drop)
}

/// Stops the scrub of the btrfs of `directory`, and waits for that. Fails with `ENOTCONN` if none runs.
pub fn cancel_scrub(directory: &File) -> Result<()> {
    // SAFETY: the call has no argument.
    unsafe { call(directory, BTRFS_IOC_SCRUB_CANCEL, ptr::null_mut::<c_void>()) }.map(drop)
}

/// The key of an item in a tree of btrfs.
#[derive(Clone, Copy, Default)]
pub struct TreeKey {
    pub object: u64,
    pub kind: u8,
    pub offset: u64,
}

impl TreeKey {
    pub fn successor(self) -> Option<TreeKey> {
        let (offset, carry) = self.offset.overflowing_add(1);
        let (kind, carry) = self.kind.overflowing_add(carry.into());
        Some(TreeKey { object: self.object.checked_add(carry.into())?, kind, offset })
    }
}

pub struct TreeItem {
    pub key: TreeKey,
    pub data: Vec<u8>,
}

/// Returns some items of a tree, beginning with `first`. None are left if the result is empty.
pub fn search_tree(directory: &File, tree: u64, first: TreeKey) -> Result<Vec<TreeItem>> {
    let pair = |low: u32, high: u32| {
        let bytes = [low.to_ne_bytes(), high.to_ne_bytes()];
        u64::from_ne_bytes(bytes.as_flattened().try_into().unwrap_or_default())
    };
    let mut words = vec![0; SEARCH_WORDS + SEARCH_RESULT_WORDS];
    // The tree, the ranges of objects, offsets, transactions and kinds, and the number of items.
    let ranges = [tree, first.object, u64::MAX, first.offset, u64::MAX, 0, u64::MAX];
    words[..7].copy_from_slice(&ranges);
    words[7..9].copy_from_slice(&[pair(first.kind.into(), u8::MAX.into()), pair(u32::MAX, 0)]);
    words[SEARCH_WORDS - 1] = 8 * SEARCH_RESULT_WORDS as u64;
    // SAFETY: the last word of the structure gives the size of the buffer that follows it.
    unsafe { call(directory, BTRFS_IOC_TREE_SEARCH_V2, words.as_mut_ptr()) }?;
    let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_ne_bytes()).collect();
    let count = bytes[64..].first_chunk().copied().map_or(0, u32::from_ne_bytes);
    let mut rest = &bytes[8 * SEARCH_WORDS..];
    (0..count).map(|_| split_item(&mut rest).ok_or(Errno::BADMSG)).collect()
}

/// Takes a `struct btrfs_ioctl_search_header` and its item from the start of `bytes`.
fn split_item(bytes: &mut &[u8]) -> Option<TreeItem> {
    let header = bytes.split_off(..32)?;
    let word = |at: usize| header[at..].first_chunk().copied().map(u64::from_ne_bytes);
    let half_word = |at: usize| header[at..].first_chunk().copied().map(u32::from_ne_bytes);
    let kind = u8::try_from(half_word(24)?).ok()?;
    let data = bytes.split_off(..half_word(28)? as usize)?.to_vec();
    Some(TreeItem { key: TreeKey { object: word(8)?, kind, offset: word(16)? }, data })
}

/// `struct sg_io_hdr` of `<scsi/sg.h>`. Addresses are stored as integers of the same size.
#[repr(C)]
#[derive(Default)]
struct SgIoHeader {
    interface_id: c_int,
    direction: c_int,
    command_length: u8,
    sense_capacity: u8,
    iovec_count: u16,
    data_length: u32,
    data: usize,
    command: usize,
    sense: usize,
    timeout: u32,
    flags: u32,
    pack_id: c_int,
    user_pointer: usize,
    status: u8,
    masked_status: u8,
    message_status: u8,
    sense_length: u8,
    host_status: u16,
    driver_status: u16,
    residue: c_int,
    duration: u32,
    info: u32,
}

/// The data of a SCSI command.
pub enum Transfer<'a> {
    None,
    ToDevice(&'a [u8]),
    FromDevice(&'a mut [u8]),
}

#[derive(Default)]
pub struct ScsiCompletion {
    pub status: u8,
    /// Not 0 if the adapter or the transport has failed.
    pub host_status: u16,
    pub sense: Vec<u8>,
}

/// `struct nvme_passthru_cmd` of `<linux/nvme_ioctl.h>`.
#[repr(C)]
#[derive(Default)]
struct NvmePassthrough {
    opcode: u8,
    flags: u8,
    reserved: u16,
    namespace: u32,
    dwords_2_and_3: [u32; 2],
    metadata: u64,
    data: u64,
    metadata_length: u32,
    data_length: u32,
    dwords_10_and_11: [u32; 2],
    dwords_12_to_15: [u32; 4],
    timeout: u32,
    result: u32,
}

const _: () = assert!(size_of::<NvmePassthrough>() == 72);

impl OpenDevice for File {
    fn scsi_command(
        &self,
        command: &[u8; 10],
        transfer: &mut Transfer,
    ) -> io::Result<ScsiCompletion> {
        let (direction, data, length) = match transfer {
            Transfer::None => (SG_DXFER_NONE, 0, 0),
            Transfer::ToDevice(data) => {
                (SG_DXFER_TO_DEV, data.as_ptr().expose_provenance(), data.len())
            }
            Transfer::FromDevice(data) => {
                (SG_DXFER_FROM_DEV, data.as_mut_ptr().expose_provenance(), data.len())
            }
        };
        let mut sense = [0; 64];
        let mut header = SgIoHeader {
            interface_id: c_int::from(b'S'),
            direction,
            command_length: command.len() as u8,
            sense_capacity: sense.len() as u8,
            data_length: u32::try_from(length).map_err(|_| Errno::INVAL)?,
            data,
            command: command.as_ptr().expose_provenance(),
            sense: sense.as_mut_ptr().expose_provenance(),
            timeout: COMMAND_TIMEOUT_MILLISECONDS,
            ..SgIoHeader::default()
        };
        // SAFETY: each address has the length of its buffer beside it, and all buffers outlive the call. The kernel writes
        // only to the header, the sense buffer and data from the device, which are borrowed mutably.
        unsafe { call(self, SG_IO, &raw mut header) }?;
        let sense = sense.into_iter().take(header.sense_length.into()).collect();
        Ok(ScsiCompletion { status: header.status, host_status: header.host_status, sense })
    }

    fn nvme_command(&self, opcode: u8, dwords: [u32; 2], data: &mut [u8]) -> io::Result<u32> {
        // SAFETY: the call has no argument.
        let namespace = unsafe { call(self, NVME_IOCTL_ID, ptr::null_mut::<c_void>()) }?;
        let mut command = NvmePassthrough {
            opcode,
            namespace: namespace.cast_unsigned(),
            data: if data.is_empty() { 0 } else { data.as_mut_ptr().expose_provenance() as u64 },
            data_length: u32::try_from(data.len()).map_err(|_| Errno::INVAL)?,
            dwords_10_and_11: dwords,
            timeout: COMMAND_TIMEOUT_MILLISECONDS,
            ..NvmePassthrough::default()
        };
        // SAFETY: the only address is that of `data`, which is borrowed mutably, with its length.
        Ok(unsafe { call(self, NVME_IOCTL_IO_CMD, &raw mut command) }?.cast_unsigned())
    }
}
