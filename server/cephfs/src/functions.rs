//! Declarations of the C functions (`rados/librados.h` and `cephfs/libcephfs.h`).

use std::ffi::{c_char, c_int, c_void};
use std::sync::OnceLock;

use libloading::Library;

use crate::CephError;

/// A handle of a library.
pub(crate) type RawHandle = *mut c_void;
type CStrPointer = *const c_char;

/// Declares the functions of one library, and how it is loaded.
macro_rules! library {
    ($name:ident = $file:literal { $($function:ident($($argument:ty),* $(,)?) $(-> $result:ty)?;)* }) => {
        pub(crate) struct $name {
            $(pub(crate) $function: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: Library,
        }

        impl $name {
            /// Loads the library. It is never unloaded, because it has threads of its own. A failure is not remembered:
            /// the library may be installed later.
            pub(crate) fn load() -> Result<&'static $name, CephError> {
                static LOADED: OnceLock<$name> = OnceLock::new();
                if let Some(loaded) = LOADED.get() {
                    return Ok(loaded);
                }
                let failed = |_| CephError::Library(format!("{} cannot be loaded", $file));
                // SAFETY: the initializers of Ceph's libraries only prepare their own data.
                let library = unsafe { Library::new($file) }.map_err(failed)?;
                $(
                    let name = stringify!($function);
                    let missing = |_| CephError::Library(format!("{} has no {name}", $file));
                    // SAFETY: the type is that of the C declaration. The pointer is only used while `_library` lives.
                    let $function = *unsafe { library.get(name.as_bytes()) }.map_err(missing)?;
                )*
                Ok(LOADED.get_or_init(|| $name { $($function,)* _library: library }))
            }
        }
    };
}

library!(Librados = "librados.so.2" {
    rados_create(*mut RawHandle, CStrPointer) -> c_int;
    rados_conf_read_file(RawHandle, CStrPointer) -> c_int;
    rados_conf_set(RawHandle, CStrPointer, CStrPointer) -> c_int;
    rados_conf_get(RawHandle, CStrPointer, *mut c_char, usize) -> c_int;
    rados_connect(RawHandle) -> c_int;
    rados_shutdown(RawHandle);
    rados_mon_command(
        RawHandle, *const CStrPointer, usize, CStrPointer, usize, *mut *mut c_char, *mut usize, *mut *mut c_char,
        *mut usize,
    ) -> c_int;
    rados_buffer_free(*mut c_char);
    rados_wait_for_latest_osdmap(RawHandle) -> c_int;
    rados_ioctx_create2(RawHandle, i64, *mut RawHandle) -> c_int;
    rados_ioctx_set_namespace(RawHandle, CStrPointer);
    rados_ioctx_destroy(RawHandle);
    rados_aio_create_completion2(RawHandle, RawHandle, *mut RawHandle) -> c_int;
    rados_aio_stat(RawHandle, CStrPointer, RawHandle, *mut u64, *mut c_void) -> c_int;
    rados_aio_wait_for_complete(RawHandle) -> c_int;
    rados_aio_get_return_value(RawHandle) -> c_int;
    rados_aio_release(RawHandle);
});

library!(Libcephfs = "libcephfs.so.2" {
    ceph_create(*mut RawHandle, CStrPointer) -> c_int;
    ceph_conf_read_file(RawHandle, CStrPointer) -> c_int;
    ceph_conf_set(RawHandle, CStrPointer, CStrPointer) -> c_int;
    ceph_init(RawHandle) -> c_int;
    ceph_shutdown(RawHandle);
    ceph_mds_command(
        RawHandle, CStrPointer, *const CStrPointer, usize, CStrPointer, usize, *mut *mut c_char, *mut usize,
        *mut *mut c_char, *mut usize,
    ) -> c_int;
    ceph_buffer_free(*mut c_char);
    ceph_select_filesystem(RawHandle, CStrPointer) -> c_int;
    ceph_mount(RawHandle, CStrPointer) -> c_int;
    ceph_abort_conn(RawHandle) -> c_int;
    ceph_get_instance_id(RawHandle) -> u64;
    ceph_open(RawHandle, CStrPointer, c_int, u32) -> c_int;
    ceph_unlink(RawHandle, CStrPointer) -> c_int;
    ceph_fsetxattr(RawHandle, c_int, CStrPointer, *const c_void, usize, c_int) -> c_int;
    ceph_write(RawHandle, c_int, CStrPointer, i64, i64) -> c_int;
    ceph_fsync(RawHandle, c_int, c_int) -> c_int;
});
