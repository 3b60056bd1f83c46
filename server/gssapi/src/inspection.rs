//! Reads what GSSAPI does not report of an AP-REQ: the authenticator, and the types of authorization data. The library
//! decrypts the request once more for that, through the public interface of libkrb5 (`krb5.h`).

use std::ffi::{CStr, c_char, c_void};
use std::ptr::null_mut;
use std::{fmt, slice};

use zeroize::Zeroizing;

use crate::GssError;
use crate::functions::{GssFunctions, RawHandle};

/// The decrypted content of an AP-REQ, which nobody can change without its keys. `Debug` never shows the keys.
pub struct ApRequestInfo {
    /// The client's time in the authenticator, in seconds since 1970.
    pub client_time: u32,
    /// Bytes that are equal in all copies of an authenticator, however they are encoded, and differ between
    /// authenticators. They contain keys.
    pub identity: Zeroizing<Vec<u8>>,
    /// Types of the outermost elements of authorization data, in the ticket and in the authenticator.
    pub authorization_types: Vec<i32>,
}

impl fmt::Debug for ApRequestInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApRequestInfo")
            .field("client_time", &self.client_time)
            .finish_non_exhaustive()
    }
}

/// krb5_data.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Krb5Data {
    magic: i32,
    pub(crate) length: u32,
    pub(crate) data: *const c_char,
}

impl Krb5Data {
    /// Data that the library only reads, and only as long as `bytes` lives.
    pub(crate) fn of(bytes: &[u8]) -> Krb5Data {
        Krb5Data { magic: 0, length: bytes.len() as u32, data: bytes.as_ptr().cast() }
    }
}

/// krb5_keyblock and krb5_authdata, which have the same layout.
#[repr(C)]
#[derive(Default)]
pub(crate) struct TypedBytes {
    _magic: i32,
    kind: i32,
    length: u32,
    contents: *const u8,
}

impl TypedBytes {
    /// A key that the library only reads, and only as long as `bytes` lives.
    pub(crate) fn of(kind: i32, bytes: &[u8]) -> TypedBytes {
        TypedBytes { _magic: 0, kind, length: bytes.len() as u32, contents: bytes.as_ptr() }
    }
}

/// krb5_enc_data.
#[repr(C)]
pub(crate) struct EncryptedData {
    _magic: i32,
    _enctype: i32,
    pub(crate) key_version: u32,
    _ciphertext: Krb5Data,
}

/// krb5_transited.
#[repr(C)]
struct TransitedEncoding {
    _magic: i32,
    _kind: u8,
    _contents: Krb5Data,
}

/// krb5_enc_tkt_part.
#[repr(C)]
struct DecryptedTicket {
    _magic: i32,
    _flags: i32,
    session_key: *const TypedBytes,
    _client: *const c_void,
    _transited: TransitedEncoding,
    _times: [i32; 4],
    _addresses: *const c_void,
    authorization_data: *const *const TypedBytes,
}

/// krb5_ticket.
#[repr(C)]
pub(crate) struct Krb5Ticket {
    _magic: i32,
    _server: *const c_void,
    pub(crate) encrypted: EncryptedData,
    decrypted: *const DecryptedTicket,
}

/// krb5_authenticator.
#[repr(C)]
pub(crate) struct Krb5Authenticator {
    _magic: i32,
    _client: *const c_void,
    _checksum: *const c_void,
    microseconds: u32,
    seconds: u32,
    subkey: *const TypedBytes,
    sequence_number: u32,
    authorization_data: *const *const TypedBytes,
}

/// What the library allocates for one request. Each pointer is null until its call has succeeded.
struct ApRequestHandles<'a> {
    functions: &'a GssFunctions,
    context: RawHandle,
    keytab: RawHandle,
    auth_context: RawHandle,
    ticket: *mut Krb5Ticket,
    authenticator: *mut Krb5Authenticator,
}

impl Drop for ApRequestHandles<'_> {
    fn drop(&mut self) {
        if self.context.is_null() {
            return;
        }
        // SAFETY: each pointer is null or came from this context, and is released only here. Only `kt_close` does not
        // accept null.
        unsafe {
            (self.functions.free_authenticator)(self.context, self.authenticator);
            (self.functions.free_ticket)(self.context, self.ticket);
            (self.functions.auth_con_free)(self.context, self.auth_context);
            if !self.keytab.is_null() {
                (self.functions.kt_close)(self.context, self.keytab);
            }
            (self.functions.free_context)(self.context);
        }
    }
}

/// Verifies an AP-REQ without GSSAPI framing, and returns its content.
pub(crate) fn inspect(
    functions: &GssFunctions,
    keytab: &CStr,
    ap_request: &[u8],
) -> Result<ApRequestInfo, GssError> {
    let length = u32::try_from(ap_request.len())
        .map_err(|_| GssError::without_status("the token is too long"))?;
    let input = Krb5Data { magic: 0, length, data: ap_request.as_ptr().cast() };
    let mut request = ApRequestHandles {
        functions,
        context: null_mut(),
        keytab: null_mut(),
        auth_context: null_mut(),
        ticket: null_mut(),
        authenticator: null_mut(),
    };
    // SAFETY: all pointers are valid for the calls, and each call uses only the results of calls that have succeeded.
    unsafe {
        check((functions.init_context)(&mut request.context))?;
        let context = request.context;
        check((functions.kt_resolve)(context, keytab.as_ptr(), &mut request.keytab))?;
        check((functions.auth_con_init)(context, &mut request.auth_context))?;
        // Without KRB5_AUTH_CONTEXT_DO_TIME the library opens no replay cache.
        check((functions.auth_con_setflags)(context, request.auth_context, 0))?;
        check((functions.rd_req)(
            context,
            &mut request.auth_context,
            &input,
            null_mut(),
            request.keytab,
            null_mut(),
            &mut request.ticket,
        ))?;
        check((functions.auth_con_getauthenticator)(
            context,
            request.auth_context,
            &mut request.authenticator,
        ))?;
    }
    // SAFETY: the library has filled both structures, which live as long as `request`.
    unsafe {
        let ticket = request.ticket.as_ref().and_then(|ticket| ticket.decrypted.as_ref());
        let (ticket, authenticator) = ticket
            .zip(request.authenticator.as_ref())
            .ok_or_else(|| GssError::without_status("the library has not decrypted the ticket"))?;
        // Room for both keys, so that growing leaves no copy of them behind.
        let mut identity = Zeroizing::new(Vec::with_capacity(256));
        identity.extend(authenticator.seconds.to_be_bytes());
        identity.extend(authenticator.microseconds.to_be_bytes());
        identity.extend(authenticator.sequence_number.to_be_bytes());
        identity.extend(contents(ticket.session_key));
        identity.extend(contents(authenticator.subkey));
        let mut authorization_types = types(ticket.authorization_data);
        authorization_types.extend(types(authenticator.authorization_data));
        Ok(ApRequestInfo { client_time: authenticator.seconds, identity, authorization_types })
    }
}

fn check(code: u32) -> Result<(), GssError> {
    match code {
        0 => Ok(()),
        _ => Err(GssError::without_status(&format!(
            "the authenticator cannot be read: Kerberos error {}",
            code.cast_signed()
        ))),
    }
}

/// # Safety
/// `key` is null, or a structure of the library that lives for `'a`.
pub(crate) unsafe fn contents<'a>(key: *const TypedBytes) -> &'a [u8] {
    // SAFETY: the caller vouches for the structure, whose `contents` has `length` bytes.
    unsafe {
        match key.as_ref().filter(|key| !key.contents.is_null()) {
            Some(key) => slice::from_raw_parts(key.contents, key.length as usize),
            None => &[],
        }
    }
}

/// # Safety
/// `list` is null, or an array of the library that ends with a null pointer.
unsafe fn types(list: *const *const TypedBytes) -> Vec<i32> {
    if list.is_null() {
        return Vec::new();
    }
    // SAFETY: the caller vouches for the array, and nothing behind its null pointer is read.
    let elements = (0..).map_while(|at| unsafe { (*list.add(at)).as_ref() });
    elements.map(|element| element.kind).collect()
}
