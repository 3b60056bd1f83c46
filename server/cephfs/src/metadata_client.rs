//! Clients of the metadata servers: one that sends them commands, and one that exists to be fenced.

use std::ffi::c_int;
use std::ptr::{null, null_mut};

use crate::functions::{Libcephfs, RawHandle};
use crate::{CephClientSettings, CephError, ReplyBuffer, c_string, check_errno};

/// `O_RDWR | O_CREAT | O_EXCL` of Linux.
const CREATE_NEW: c_int = 0o2 | 0o100 | 0o200;

/// A connection through libcephfs. It has no session with a metadata server, and holds no capabilities.
pub struct MetadataClient {
    library: &'static Libcephfs,
    handle: RawHandle,
}

// SAFETY: libcephfs guards an initialised client with a lock of its own.
unsafe impl Send for MetadataClient {}
// SAFETY: as above.
unsafe impl Sync for MetadataClient {}

impl MetadataClient {
    /// Connects to the monitors, and authenticates.
    pub fn connect(settings: &CephClientSettings) -> Result<MetadataClient, CephError> {
        let library = Libcephfs::load()?;
        let user = c_string(&settings.user)?;
        let config = c_string(&settings.config.to_string_lossy())?;
        let mut handle = null_mut();
        // SAFETY: the string ends with NUL, and `handle` may be written.
        check_errno(unsafe { (library.ceph_create)(&mut handle, user.as_ptr()) })?;
        let client = MetadataClient { library, handle };
        // SAFETY: the handle is valid, and the library copies the strings, which end with NUL.
        unsafe {
            check_errno((library.ceph_conf_read_file)(handle, config.as_ptr()))?;
            settings.override_options(|name, value| {
                (library.ceph_conf_set)(handle, name.as_ptr(), value.as_ptr())
            })?;
            // The rights of the Ceph user decide about a trial file, not those of the Unix user.
            check_errno((library.ceph_conf_set)(
                handle,
                c"client_permissions".as_ptr(),
                c"false".as_ptr(),
            ))?;
            check_errno((library.ceph_init)(handle))?;
        }
        Ok(client)
    }

    /// Sends a command in JSON to the metadata server with that global id, and returns its output.
    ///
    /// Never returns if the server dies before it replies. The library cancels commands when it gets a new MDS map, and
    /// only a mounted client gets one.
    pub fn mds_command(&self, mds_gid: u64, command: &str) -> Result<String, CephError> {
        let mds_gid = c_string(&mds_gid.to_string())?;
        let command = c_string(command)?;
        let mut output = ReplyBuffer::new(self.library.ceph_buffer_free);
        let mut message = ReplyBuffer::new(self.library.ceph_buffer_free);
        // SAFETY: the handle is initialised, the list has one string, the input is empty, and the rest may be written.
        let result = unsafe {
            (self.library.ceph_mds_command)(
                self.handle,
                mds_gid.as_ptr(),
                &command.as_ptr(),
                1,
                null(),
                0,
                &mut output.start,
                &mut output.length,
                &mut message.start,
                &mut message.length,
            )
        };
        output.into_output(result, &message)
    }
}

impl Drop for MetadataClient {
    fn drop(&mut self) {
        // SAFETY: the handle is valid, and is not used afterwards.
        unsafe { (self.library.ceph_shutdown)(self.handle) };
    }
}

/// A file without a name, which a client of its own has open.
pub struct TrialFile {
    client: MetadataClient,
    descriptor: c_int,
}

impl TrialFile {
    /// Mounts the file system, creates the file at `path` and removes its name. Its data goes to `namespace` of the pool.
    pub fn create(
        settings: &CephClientSettings,
        file_system: &str,
        path: &str,
        namespace: &str,
    ) -> Result<TrialFile, CephError> {
        let client = MetadataClient::connect(settings)?;
        let MetadataClient { library, handle } = client;
        let file_system = c_string(file_system)?;
        let path = c_string(path)?;
        let layout = c"ceph.file.layout.pool_namespace";
        // SAFETY: the handle is initialised, the strings end with NUL, and the value has the given length.
        let descriptor = unsafe {
            check_errno((library.ceph_select_filesystem)(handle, file_system.as_ptr()))?;
            check_errno((library.ceph_mount)(handle, c"/".as_ptr()))?;
            let descriptor =
                check_errno((library.ceph_open)(handle, path.as_ptr(), CREATE_NEW, 0o600))?;
            let value = namespace.as_ptr().cast();
            let layout_result = (library.ceph_fsetxattr)(
                handle,
                descriptor,
                layout.as_ptr(),
                value,
                namespace.len(),
                0,
            );
            check_errno((library.ceph_unlink)(handle, path.as_ptr()))?;
            check_errno(layout_result)?;
            descriptor
        };
        Ok(TrialFile { client, descriptor })
    }

    /// The id by which the metadata servers know the client.
    pub fn client_id(&self) -> u64 {
        // SAFETY: the handle is mounted.
        unsafe { (self.client.library.ceph_get_instance_id)(self.client.handle) }
    }

    /// Writes one byte, and waits until an OSD has stored it.
    pub fn write_and_sync(&self) -> Result<(), CephError> {
        let MetadataClient { library, handle } = self.client;
        // SAFETY: the handle is mounted, the file is open, and the buffer has one byte.
        unsafe {
            check_errno((library.ceph_write)(handle, self.descriptor, c"x".as_ptr(), 1, 0))?;
            check_errno((library.ceph_fsync)(handle, self.descriptor, 1)).map(drop)
        }
    }

    /// Destroys a client that was fenced. An orderly unmount would wait for servers that no longer reply to it.
    pub fn abort(self) -> Result<(), CephError> {
        // SAFETY: the handle is mounted. Afterwards it is only shut down.
        check_errno(unsafe { (self.client.library.ceph_abort_conn)(self.client.handle) }).map(drop)
    }
}
