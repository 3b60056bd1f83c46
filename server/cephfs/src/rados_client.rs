//! A client of the monitors and the OSDs.

use std::ffi::{CStr, CString};
use std::io;
use std::ptr::{null, null_mut};

use crate::functions::{Librados, RawHandle};
use crate::{CephClientSettings, CephError, ReplyBuffer, c_string, check_errno};

/// The most requests that [`RadosClient::stat_objects`] has in flight.
const REQUESTS_IN_FLIGHT: usize = 512;

/// A connection through librados. It reconnects by itself.
pub struct RadosClient {
    library: &'static Librados,
    handle: RawHandle,
}

// SAFETY: librados documents a connected cluster handle as usable by several threads at once.
unsafe impl Send for RadosClient {}
// SAFETY: as above.
unsafe impl Sync for RadosClient {}

impl RadosClient {
    /// Connects to the monitors, and authenticates.
    pub fn connect(settings: &CephClientSettings) -> Result<RadosClient, CephError> {
        let library = Librados::load()?;
        let user = c_string(&settings.user)?;
        let config = c_string(&settings.config.to_string_lossy())?;
        let mut handle = null_mut();
        // SAFETY: the string ends with NUL, and `handle` may be written.
        check_errno(unsafe { (library.rados_create)(&mut handle, user.as_ptr()) })?;
        let client = RadosClient { library, handle };
        // SAFETY: the handle is valid, and the library copies the strings, which end with NUL.
        unsafe {
            check_errno((library.rados_conf_read_file)(handle, config.as_ptr()))?;
            settings.override_options(|name, value| {
                (library.rados_conf_set)(handle, name.as_ptr(), value.as_ptr())
            })?;
            check_errno((library.rados_connect)(handle))?;
        }
        Ok(client)
    }

    /// Sends a command in JSON to the monitors, and returns its output.
    pub fn monitor_command(&self, command: &str) -> Result<String, CephError> {
        let command = c_string(command)?;
        let mut output = ReplyBuffer::new(self.library.rados_buffer_free);
        let mut message = ReplyBuffer::new(self.library.rados_buffer_free);
        // SAFETY: the handle is connected, the list has one string, the input is empty, and the rest may be written.
        let result = unsafe {
            (self.library.rados_mon_command)(
                self.handle,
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

    /// The value that `ceph.conf` and the monitors give an option of clients.
    pub fn option(&self, name: &str) -> Result<String, CephError> {
        let name = c_string(name)?;
        let mut value = [0_u8; 256];
        // SAFETY: the handle is valid, and the library writes at most the given length.
        check_errno(unsafe {
            (self.library.rados_conf_get)(
                self.handle,
                name.as_ptr(),
                value.as_mut_ptr().cast(),
                value.len(),
            )
        })?;
        Ok(CStr::from_bytes_until_nul(&value).unwrap_or_default().to_string_lossy().into_owned())
    }

    /// Fetches the newest OSD map. An OSD replies to later requests of this client only when it has that map, too.
    pub fn wait_for_latest_osd_map(&self) -> Result<(), CephError> {
        // SAFETY: the handle is connected.
        check_errno(unsafe { (self.library.rados_wait_for_latest_osdmap)(self.handle) }).map(drop)
    }

    /// Sends a stat request for each object. Succeeds if the OSDs have replied to all, whether the objects exist or
    /// not.
    pub fn stat_objects(
        &self,
        pool: i64,
        namespace: &str,
        names: &[String],
    ) -> Result<(), CephError> {
        let namespace = c_string(namespace)?;
        let names = names.iter().map(|name| c_string(name)).collect::<Result<Vec<_>, _>>()?;
        let mut context = null_mut();
        // SAFETY: the handle is connected, and `context` may be written.
        check_errno(unsafe {
            (self.library.rados_ioctx_create2)(self.handle, pool, &mut context)
        })?;
        let pool = PoolContext { library: self.library, handle: context };
        // SAFETY: the context is valid, and the library copies the string.
        unsafe { (self.library.rados_ioctx_set_namespace)(pool.handle, namespace.as_ptr()) };
        for batch in names.chunks(REQUESTS_IN_FLIGHT) {
            let requests = batch.iter().map(|name| pool.submit_stat(name));
            for request in requests.collect::<Result<Vec<_>, _>>()? {
                match request.wait() {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    Ok(()) | Err(_) => {}
                }
            }
        }
        Ok(())
    }
}

impl Drop for RadosClient {
    fn drop(&mut self) {
        // SAFETY: the handle is valid, and no context or request of it is left.
        unsafe { (self.library.rados_shutdown)(self.handle) };
    }
}

/// A `rados_ioctx_t`.
struct PoolContext {
    library: &'static Librados,
    handle: RawHandle,
}

impl PoolContext {
    fn submit_stat(&self, name: &CString) -> Result<StatRequest<'_>, CephError> {
        let library = self.library;
        let mut completion = null_mut();
        // SAFETY: there is no callback, and `completion` may be written.
        check_errno(unsafe {
            (library.rados_aio_create_completion2)(null_mut(), null_mut(), &mut completion)
        })?;
        // SAFETY: both handles are valid, the name is copied, and neither size nor time is asked for.
        let submitted = check_errno(unsafe {
            (library.rados_aio_stat)(self.handle, name.as_ptr(), completion, null_mut(), null_mut())
        });
        if let Err(error) = submitted {
            // SAFETY: no request uses the completion.
            unsafe { (library.rados_aio_release)(completion) };
            return Err(error);
        }
        Ok(StatRequest { pool: self, completion })
    }
}

impl Drop for PoolContext {
    fn drop(&mut self) {
        // SAFETY: each request borrows the context, and has ended when it is dropped.
        unsafe { (self.library.rados_ioctx_destroy)(self.handle) };
    }
}

/// A request that was sent. Dropping it waits for its end.
struct StatRequest<'p> {
    pool: &'p PoolContext,
    completion: RawHandle,
}

impl StatRequest<'_> {
    fn wait(&self) -> Result<(), CephError> {
        // SAFETY: the completion is valid until `self` is dropped, and may be awaited repeatedly.
        unsafe {
            (self.pool.library.rados_aio_wait_for_complete)(self.completion);
            check_errno((self.pool.library.rados_aio_get_return_value)(self.completion)).map(drop)
        }
    }
}

impl Drop for StatRequest<'_> {
    fn drop(&mut self) {
        // SAFETY: the completion is valid, and is not used afterwards.
        unsafe {
            (self.pool.library.rados_aio_wait_for_complete)(self.completion);
            (self.pool.library.rados_aio_release)(self.completion);
        }
    }
}
