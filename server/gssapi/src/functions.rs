//! Declarations of the C functions and types (RFC 2744, and the extensions of MIT krb5 in `gssapi_ext.h`).

use std::ffi::{c_char, c_int, c_void};
use std::fmt;

use libloading::Library;

use crate::GssLoadError;
use crate::inspection::{Krb5Authenticator, Krb5Data, Krb5Ticket};

/// File name of the library on every Linux distribution.
pub(crate) const LIBRARY_FILE: &str = "libgssapi_krb5.so.2";

/// GSS_S_COMPLETE.
pub(crate) const COMPLETE: u32 = 0;
/// GSS_S_CONTINUE_NEEDED.
pub(crate) const CONTINUE_NEEDED: u32 = 1;
/// Bits of a status that mean an error: calling errors and routine errors.
pub(crate) const ERROR_MASK: u32 = 0xFFFF_0000;
/// GSS_C_INDEFINITE.
pub(crate) const INDEFINITE: u32 = u32::MAX;
/// GSS_C_ACCEPT.
pub(crate) const ACCEPT: c_int = 2;
/// GSS_C_GSS_CODE.
pub(crate) const GSS_STATUS: c_int = 1;
/// GSS_C_MECH_CODE.
pub(crate) const MECHANISM_STATUS: c_int = 2;

/// A handle of the library.
pub(crate) type RawHandle = *mut c_void;

/// gss_buffer_desc.
#[repr(C)]
pub(crate) struct GssBuffer {
    pub(crate) length: usize,
    pub(crate) value: *mut c_void,
}

impl GssBuffer {
    /// A buffer that the library may change, as long as `bytes` lives.
    pub(crate) fn of_mut(bytes: &mut [u8]) -> GssBuffer {
        GssBuffer { length: bytes.len(), value: bytes.as_mut_ptr().cast() }
    }

    /// A buffer that the library only reads, and only as long as `bytes` lives.
    pub(crate) fn of(bytes: &[u8]) -> GssBuffer {
        GssBuffer { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

/// gss_iov_buffer_desc: a part of a message, and how it is protected.
#[repr(C)]
pub(crate) struct MessagePart {
    kind: u32,
    pub(crate) buffer: GssBuffer,
}

impl MessagePart {
    /// Encrypted and signed. The library changes the bytes.
    pub(crate) fn sealed(bytes: &mut [u8]) -> MessagePart {
        // GSS_IOV_BUFFER_TYPE_DATA.
        MessagePart { kind: 1, buffer: GssBuffer::of_mut(bytes) }
    }

    /// Signed only.
    pub(crate) fn signed(bytes: &mut [u8]) -> MessagePart {
        // GSS_IOV_BUFFER_TYPE_SIGN_ONLY.
        MessagePart { kind: 11, buffer: GssBuffer::of_mut(bytes) }
    }

    /// The signature of the peer.
    pub(crate) fn signature(bytes: &mut [u8]) -> MessagePart {
        // GSS_IOV_BUFFER_TYPE_HEADER.
        MessagePart { kind: 2, buffer: GssBuffer::of_mut(bytes) }
    }

    /// The signature that the library is to allocate.
    pub(crate) fn new_signature() -> MessagePart {
        // GSS_IOV_BUFFER_TYPE_HEADER with GSS_IOV_BUFFER_FLAG_ALLOCATE.
        MessagePart { kind: 0x0001_0002, buffer: GssBuffer::EMPTY }
    }
}

/// gss_buffer_set_desc.
#[repr(C)]
pub(crate) struct BufferSet {
    pub(crate) count: usize,
    pub(crate) elements: *mut GssBuffer,
}

/// gss_OID_desc.
#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const c_void,
}

// SAFETY: the values below point to static bytes, which nothing changes.
unsafe impl Sync for Oid {}

impl Oid {
    const fn new(bytes: &'static [u8]) -> Oid {
        Oid { length: bytes.len() as u32, elements: bytes.as_ptr().cast() }
    }
}

/// 1.2.840.113554.1.2.2: Kerberos 5.
pub(crate) static KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// GSS_KRB5_NT_PRINCIPAL_NAME.
pub(crate) static PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
/// GSS_C_INQ_SSPI_SESSION_KEY.
pub(crate) static SESSION_KEY: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x05\x05");

/// GSS_KRB5_EXPORT_LUCID_SEC_CONTEXT, version 1.
pub(crate) static LUCID_CONTEXT: Oid =
    Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x05\x06\x01");

/// Beginning of gss_krb5_lucid_context_v1.
#[repr(C)]
pub(crate) struct LucidContext {
    _version: u32,
    _initiate: u32,
    /// When the ticket expires, in seconds since 1970.
    pub(crate) end_time: u32,
}

/// gss_OID_set_desc.
#[repr(C)]
pub(crate) struct OidSet {
    pub(crate) count: usize,
    pub(crate) elements: *const Oid,
}

/// gss_key_value_element_desc.
#[repr(C)]
pub(crate) struct CredStoreElement {
    pub(crate) key: *const c_char,
    pub(crate) value: *const c_char,
}

/// gss_key_value_set_desc.
#[repr(C)]
pub(crate) struct CredStore {
    pub(crate) count: u32,
    pub(crate) elements: *const CredStoreElement,
}

/// The result of a function: a status, unless its declaration names another type.
macro_rules! result {
    () => {
        u32
    };
    ($type:ty) => {
        $type
    };
}

/// Declares the functions, and how they are found in the library.
macro_rules! functions {
    ($name:ident: $($(#[$doc:meta])* $field:ident = $symbol:literal: fn($($argument:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        /// The functions of the library.
        pub(crate) struct $name {
            $($(#[$doc])* pub(crate) $field: unsafe extern "C" fn($($argument),*) -> result!($($result)?),)*
            /// Keeps the functions loaded.
            _library: Library,
        }

        impl $name {
            pub(crate) fn load() -> Result<$name, GssLoadError> {
                let failed = |error: libloading::Error| GssLoadError(error.to_string());
                // SAFETY: the initializers of MIT krb5 only prepare its own data.
                let library = unsafe { Library::new(LIBRARY_FILE) }.map_err(failed)?;
                $(
                    // SAFETY: the type is that of the C declaration. The pointer is only used while `_library` lives.
                    let $field = *unsafe { library.get($symbol) }.map_err(failed)?;
                )*
                Ok($name { $($field,)* _library: library })
            }
        }
    };
}

pub(crate) use {functions, result};

functions! {
    GssFunctions:
    acquire_cred_from = b"gss_acquire_cred_from\0": fn(
        *mut u32, RawHandle, u32, *const OidSet, c_int, *const CredStore, *mut RawHandle, *mut RawHandle,
        *mut u32,
    );
    accept_sec_context = b"gss_accept_sec_context\0": fn(
        *mut u32, *mut RawHandle, RawHandle, *const GssBuffer, *mut c_void, *mut RawHandle, *mut RawHandle,
        *mut GssBuffer, *mut u32, *mut u32, *mut RawHandle,
    );
    inquire_sec_context_by_oid = b"gss_inquire_sec_context_by_oid\0": fn(
        *mut u32, RawHandle, *const Oid, *mut *mut BufferSet,
    );
    get_name_attribute = b"gss_get_name_attribute\0": fn(
        *mut u32, RawHandle, *const GssBuffer, *mut c_int, *mut c_int, *mut GssBuffer, *mut GssBuffer,
        *mut c_int,
    );
    display_name = b"gss_display_name\0": fn(*mut u32, RawHandle, *mut GssBuffer, *mut RawHandle);
    display_status = b"gss_display_status\0": fn(
        *mut u32, u32, c_int, *const Oid, *mut u32, *mut GssBuffer,
    );
    get_mic = b"gss_get_mic\0": fn(*mut u32, RawHandle, u32, *const GssBuffer, *mut GssBuffer);
    verify_mic = b"gss_verify_mic\0": fn(
        *mut u32, RawHandle, *const GssBuffer, *const GssBuffer, *mut u32,
    );
    wrap_iov = b"gss_wrap_iov\0": fn(
        *mut u32, RawHandle, c_int, u32, *mut c_int, *mut MessagePart, c_int,
    );
    unwrap_iov = b"gss_unwrap_iov\0": fn(
        *mut u32, RawHandle, *mut c_int, *mut u32, *mut MessagePart, c_int,
    );
    release_iov_buffer = b"gss_release_iov_buffer\0": fn(*mut u32, *mut MessagePart, c_int);
    free_lucid_sec_context = b"gss_krb5_free_lucid_sec_context\0": fn(*mut u32, *mut c_void);
    delete_sec_context = b"gss_delete_sec_context\0": fn(*mut u32, *mut RawHandle, *mut GssBuffer);
    release_cred = b"gss_release_cred\0": fn(*mut u32, *mut RawHandle);
    release_name = b"gss_release_name\0": fn(*mut u32, *mut RawHandle);
    release_buffer = b"gss_release_buffer\0": fn(*mut u32, *mut GssBuffer);
    release_buffer_set = b"gss_release_buffer_set\0": fn(*mut u32, *mut *mut BufferSet);
    // Functions of libkrb5, which the loader finds because the GSSAPI library depends on it.
    init_context = b"krb5_init_context\0": fn(*mut RawHandle);
    kt_resolve = b"krb5_kt_resolve\0": fn(RawHandle, *const c_char, *mut RawHandle);
    auth_con_init = b"krb5_auth_con_init\0": fn(RawHandle, *mut RawHandle);
    auth_con_setflags = b"krb5_auth_con_setflags\0": fn(RawHandle, RawHandle, i32);
    rd_req = b"krb5_rd_req\0": fn(
        RawHandle, *mut RawHandle, *const Krb5Data, RawHandle, RawHandle, *mut i32, *mut *mut Krb5Ticket,
    );
    auth_con_getauthenticator = b"krb5_auth_con_getauthenticator\0": fn(
        RawHandle, RawHandle, *mut *mut Krb5Authenticator,
    );
    free_authenticator = b"krb5_free_authenticator\0": fn(RawHandle, *mut Krb5Authenticator) -> ();
    free_ticket = b"krb5_free_ticket\0": fn(RawHandle, *mut Krb5Ticket) -> ();
    auth_con_free = b"krb5_auth_con_free\0": fn(RawHandle, RawHandle);
    kt_close = b"krb5_kt_close\0": fn(RawHandle, RawHandle);
    free_context = b"krb5_free_context\0": fn(RawHandle) -> ();
}

impl fmt::Debug for GssFunctions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(LIBRARY_FILE)
    }
}
