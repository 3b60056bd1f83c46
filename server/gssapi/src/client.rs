//! A Kerberos client for one account: tickets, keys of a password, and the change of the password (RFC 3244).
//!
//! Keys and tickets stay in memory. Calls block while the library waits for a server.

use std::ffi::{CStr, CString};
use std::ptr::{null, null_mut};
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use zeroize::Zeroizing;

use crate::client_functions::{ClientFunctions, Krb5Credentials, Krb5KeytabEntry};
use crate::functions::{GssFunctions, RawHandle};
use crate::inspection::{Krb5Data, TypedBytes, contents};
use crate::{GssError, GssLibrary};

/// A long-term key of an account. The type has no `Debug`, so that the key is never printed.
#[derive(Clone, Copy)]
pub struct ClientKey<'a> {
    /// Encryption type (RFC 3961 8).
    pub encryption: u16,
    pub bytes: &'a [u8],
}

/// An account with its tickets.
pub struct KerberosClient {
    pub(crate) gss: Arc<GssFunctions>,
    pub(crate) functions: Arc<ClientFunctions>,
    context: RawHandle,
    principal: RawHandle,
    pub(crate) ticket_cache: RawHandle,
}

impl Drop for KerberosClient {
    fn drop(&mut self) {
        if self.context.is_null() {
            return;
        }
        // SAFETY: each pointer is null or came from this context, and is released only here. Only `cc_destroy` does not
        // accept null.
        unsafe {
            if !self.ticket_cache.is_null() {
                (self.functions.cc_destroy)(self.context, self.ticket_cache);
            }
            (self.functions.free_principal)(self.context, self.principal);
            (self.gss.free_context)(self.context);
        }
    }
}

impl KerberosClient {
    /// A client without tickets. It reads the file `configuration` instead of the host's krb5.conf.
    pub fn new(
        library: &GssLibrary,
        configuration: &str,
        principal: &str,
    ) -> Result<KerberosClient, GssError> {
        let functions = ClientFunctions::load().map(Arc::new).map_err(|error| {
            GssError::without_status(&format!("{error}; version 1.17 or newer is needed"))
        })?;
        let configuration = c_string(configuration)?;
        let principal = c_string(principal)?;
        let cache_name = unique_memory_name()?;
        let mut client = KerberosClient {
            gss: Arc::clone(&library.0),
            functions: Arc::clone(&functions),
            context: null_mut(),
            principal: null_mut(),
            ticket_cache: null_mut(),
        };
        let mut profile = null_mut();
        // SAFETY: all pointers are valid for the calls, and each call uses only the results of calls that have
        // succeeded. The context copies the profile.
        unsafe {
            client
                .check((functions.profile_init_path)(configuration.as_ptr(), &mut profile) as u32)?;
            let code = (functions.init_context_profile)(profile, 0, &mut client.context);
            (functions.profile_release)(profile);
            client.check(code)?;
            let context = client.context;
            let code = (functions.parse_name)(context, principal.as_ptr(), &mut client.principal);
            client.check(code)?;
            let code =
                (functions.cc_resolve)(context, cache_name.as_ptr(), &mut client.ticket_cache);
            client.check(code)?;
            client.check((functions.cc_initialize)(
                context,
                client.ticket_cache,
                client.principal,
            ))?;
        }
        Ok(client)
    }

    /// Gets a ticket-granting ticket. Success proves that the server has this key.
    pub fn log_on(&self, key: ClientKey<'_>) -> Result<(), GssError> {
        self.with_initial_ticket(key, None, |ticket| {
            // SAFETY: the cache is initialized, and copies the ticket.
            unsafe { (self.functions.cc_store_cred)(self.context, self.ticket_cache, ticket) }
        })
    }

    /// Gets a ticket for a service after [`KerberosClient::log_on`]. Returns the version of the service's key.
    pub fn fetch_ticket(&self, service: &str) -> Result<u32, GssError> {
        let KerberosClient { gss, functions, context, .. } = self;
        let service = c_string(service)?;
        let mut server = null_mut();
        let mut credentials = null_mut();
        let mut ticket = null_mut();
        // SAFETY: all pointers are valid for the calls. Each result is used only after its call has succeeded, and is
        // released once, after its last use.
        unsafe {
            self.check((functions.parse_name)(*context, service.as_ptr(), &mut server))?;
            let mut request = Krb5Credentials::request(self.principal, server);
            let cache = self.ticket_cache;
            let code =
                (functions.get_credentials)(*context, 0, cache, &mut request, &mut credentials);
            (functions.free_principal)(*context, server);
            self.check(code)?;
            let code = (functions.decode_ticket)(&(*credentials).ticket, &mut ticket);
            (functions.free_creds)(*context, credentials);
            self.check(code)?;
            let version = (*ticket).encrypted.key_version;
            (gss.free_ticket)(*context, ticket);
            Ok(version)
        }
    }

    /// Asks the server for the salt of the account's keys. The reply is not authenticated.
    pub fn salt(&self) -> Result<Vec<u8>, GssError> {
        let mut salt = Krb5Data::default();
        let mut parameters = Krb5Data::default();
        // SAFETY: all pointers are valid for the call, which leaves both results empty or allocates them.
        unsafe {
            let KerberosClient { context, principal, .. } = *self;
            let get = self.functions.get_etype_info;
            self.check(get(context, principal, null_mut(), &mut 0, &mut salt, &mut parameters))?;
            self.take(parameters);
            Ok(self.take(salt))
        }
    }

    /// Derives the key of a password (RFC 3961 3, string-to-key).
    pub fn derive_key(
        &self,
        encryption: u16,
        password: &[u8],
        salt: &[u8],
    ) -> Result<Vec<u8>, GssError> {
        let password = Krb5Data::of(password);
        let salt = Krb5Data::of(salt);
        let mut key = TypedBytes::default();
        // SAFETY: the library only reads password and salt. The key is copied before it is released.
        unsafe {
            let derive = self.functions.string_to_key;
            self.check(derive(self.context, encryption.into(), &password, &salt, &mut key))?;
            let bytes = contents(&key).to_vec();
            (self.functions.free_keyblock_contents)(self.context, &mut key);
            Ok(bytes)
        }
    }

    /// Changes the password of the account, whose present key is `key`. After an error it may have changed.
    pub fn change_password(&self, key: ClientKey<'_>, password: &[u8]) -> Result<(), GssError> {
        let password = Zeroizing::new([password, &[0]].concat());
        let mut result = 0;
        let mut summary = Krb5Data::default();
        let mut detail = Krb5Data::default();
        self.with_initial_ticket(key, Some(c"kadmin/changepw"), |ticket| {
            let change = self.functions.change_password;
            let password = password.as_ptr().cast();
            // SAFETY: all pointers are valid for the call, and the password ends with a null.
            unsafe {
                change(self.context, ticket, password, &mut result, &mut summary, &mut detail)
            }
        })?;
        // SAFETY: the call has left both texts empty, or has allocated them.
        let mut reason = unsafe { [self.take(summary), self.take(detail)] }.join(&b": "[..]);
        // Active Directory describes its password policy in binary.
        reason.retain(|byte| *byte == b' ' || byte.is_ascii_graphic());
        match result {
            0 => Ok(()),
            _ => Err(GssError::without_status(&String::from_utf8_lossy(&reason))),
        }
    }

    /// Gets a ticket with the key, by default a ticket-granting one. `action` returns a Kerberos error code.
    fn with_initial_ticket(
        &self,
        key: ClientKey<'_>,
        service: Option<&CStr>,
        action: impl FnOnce(&mut Krb5Credentials) -> u32,
    ) -> Result<(), GssError> {
        let KerberosClient { context, principal, .. } = *self;
        let key = TypedBytes::of(key.encryption.into(), key.bytes);
        let entry = Krb5KeytabEntry { magic: 0, principal, timestamp: 0, version: 1, key };
        let service = service.map_or(null(), CStr::as_ptr);
        let keytab_name = unique_memory_name()?;
        let mut keytab = null_mut();
        let mut ticket = Krb5Credentials::default();
        // SAFETY: all pointers are valid for the calls. The keytab copies the entry, and ends with its only handle. The
        // ticket is used and released only if the library has filled it.
        unsafe {
            self.check((self.gss.kt_resolve)(context, keytab_name.as_ptr(), &mut keytab))?;
            let mut code = (self.functions.kt_add_entry)(context, keytab, &entry);
            if code == 0 {
                let get = self.functions.get_init_creds_keytab;
                code = get(context, &mut ticket, principal, keytab, 0, service, null_mut());
            }
            (self.gss.kt_close)(context, keytab);
            self.check(code)?;
            let code = action(&mut ticket);
            (self.functions.free_cred_contents)(context, &mut ticket);
            self.check(code)
        }
    }

    /// Copies and releases a result.
    ///
    /// # Safety
    /// `data` is empty, or was allocated by the library.
    unsafe fn take(&self, mut data: Krb5Data) -> Vec<u8> {
        if data.data.is_null() {
            return Vec::new();
        }
        // SAFETY: the caller vouches that `data` has `length` bytes, which nothing else releases.
        unsafe {
            let bytes =
                slice::from_raw_parts(data.data.cast::<u8>(), data.length as usize).to_vec();
            (self.functions.free_data_contents)(self.context, &mut data);
            bytes
        }
    }

    fn check(&self, code: u32) -> Result<(), GssError> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: both functions accept a null context. The message is never null, and is copied before its release.
        let mut error = unsafe {
            let message = (self.functions.get_error_message)(self.context, code);
            let error = GssError::without_status(&CStr::from_ptr(message).to_string_lossy());
            (self.functions.free_error_message)(self.context, message);
            error
        };
        error.code = code;
        Err(error)
    }
}

fn c_string(text: &str) -> Result<CString, GssError> {
    CString::new(text).map_err(|_| GssError::without_status("a name contains a null"))
}

/// A name for a keytab or ticket cache in memory. The library shares those of equal names within a process.
fn unique_memory_name() -> Result<CString, GssError> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    c_string(&format!("MEMORY:holdfast-{}", COUNT.fetch_add(1, Ordering::Relaxed)))
}
