//! Declarations of the C functions and types that a Kerberos client needs (`krb5.h`, `profile.h`, RFC 2744).
//!
//! They need MIT krb5 1.17. They are loaded separately, so that an older library still verifies tickets.

use std::ffi::{c_char, c_int, c_long, c_void};

use libloading::Library;

use crate::GssLoadError;
use crate::functions::{GssBuffer, LIBRARY_FILE, Oid, RawHandle, functions, result};
use crate::inspection::{Krb5Data, Krb5Ticket, TypedBytes};

/// krb5_creds.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Krb5Credentials {
    _magic: i32,
    client: RawHandle,
    server: RawHandle,
    _session_key: TypedBytes,
    _times: [i32; 4],
    _is_user_to_user: u32,
    _flags: i32,
    _addresses: RawHandle,
    pub(crate) ticket: Krb5Data,
    _second_ticket: Krb5Data,
    _authorization_data: RawHandle,
}

impl Krb5Credentials {
    /// Describes the ticket that is wanted. The principals are borrowed.
    pub(crate) fn request(client: RawHandle, server: RawHandle) -> Krb5Credentials {
        Krb5Credentials { client, server, ..Krb5Credentials::default() }
    }
}

/// krb5_keytab_entry.
#[repr(C)]
pub(crate) struct Krb5KeytabEntry {
    pub(crate) magic: i32,
    pub(crate) principal: RawHandle,
    pub(crate) timestamp: i32,
    pub(crate) version: u32,
    pub(crate) key: TypedBytes,
}

functions! {
    ClientFunctions:
    profile_init_path = b"profile_init_path\0": fn(*const c_char, *mut RawHandle) -> c_long;
    profile_release = b"profile_release\0": fn(RawHandle) -> ();
    init_context_profile = b"krb5_init_context_profile\0": fn(RawHandle, i32, *mut RawHandle);
    get_error_message = b"krb5_get_error_message\0": fn(RawHandle, u32) -> *const c_char;
    free_error_message = b"krb5_free_error_message\0": fn(RawHandle, *const c_char) -> ();
    parse_name = b"krb5_parse_name\0": fn(RawHandle, *const c_char, *mut RawHandle);
    free_principal = b"krb5_free_principal\0": fn(RawHandle, RawHandle) -> ();
    kt_add_entry = b"krb5_kt_add_entry\0": fn(RawHandle, RawHandle, *const Krb5KeytabEntry);
    get_init_creds_keytab = b"krb5_get_init_creds_keytab\0": fn(
        RawHandle, *mut Krb5Credentials, RawHandle, RawHandle, i32, *const c_char, RawHandle,
    );
    get_credentials = b"krb5_get_credentials\0": fn(
        RawHandle, i32, RawHandle, *mut Krb5Credentials, *mut *mut Krb5Credentials,
    );
    free_cred_contents = b"krb5_free_cred_contents\0": fn(RawHandle, *mut Krb5Credentials) -> ();
    free_creds = b"krb5_free_creds\0": fn(RawHandle, *mut Krb5Credentials) -> ();
    decode_ticket = b"krb5_decode_ticket\0": fn(*const Krb5Data, *mut *mut Krb5Ticket);
    cc_resolve = b"krb5_cc_resolve\0": fn(RawHandle, *const c_char, *mut RawHandle);
    cc_initialize = b"krb5_cc_initialize\0": fn(RawHandle, RawHandle, RawHandle);
    cc_store_cred = b"krb5_cc_store_cred\0": fn(RawHandle, RawHandle, *mut Krb5Credentials);
    cc_destroy = b"krb5_cc_destroy\0": fn(RawHandle, RawHandle);
    get_etype_info = b"krb5_get_etype_info\0": fn(
        RawHandle, RawHandle, RawHandle, *mut i32, *mut Krb5Data, *mut Krb5Data,
    );
    string_to_key = b"krb5_c_string_to_key\0": fn(
        RawHandle, i32, *const Krb5Data, *const Krb5Data, *mut TypedBytes,
    );
    free_keyblock_contents = b"krb5_free_keyblock_contents\0": fn(RawHandle, *mut TypedBytes) -> ();
    free_data_contents = b"krb5_free_data_contents\0": fn(RawHandle, *mut Krb5Data) -> ();
    change_password = b"krb5_change_password\0": fn(
        RawHandle, *mut Krb5Credentials, *const c_char, *mut c_int, *mut Krb5Data, *mut Krb5Data,
    );
    import_cred = b"gss_krb5_import_cred\0": fn(*mut u32, RawHandle, RawHandle, RawHandle, *mut RawHandle);
    import_name = b"gss_import_name\0": fn(*mut u32, *const GssBuffer, *const Oid, *mut RawHandle);
    init_sec_context = b"gss_init_sec_context\0": fn(
        *mut u32, RawHandle, *mut RawHandle, RawHandle, *const Oid, u32, u32, *mut c_void, *const GssBuffer,
        *mut RawHandle, *mut GssBuffer, *mut u32, *mut u32,
    );
    wrap = b"gss_wrap\0": fn(*mut u32, RawHandle, c_int, u32, *const GssBuffer, *mut c_int, *mut GssBuffer);
    unwrap = b"gss_unwrap\0": fn(*mut u32, RawHandle, *const GssBuffer, *mut GssBuffer, *mut c_int, *mut u32);
}
