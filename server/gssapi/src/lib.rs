//! Verifies Kerberos tickets with MIT krb5 (RFC 2743, RFC 4121), as far as a file server needs it.
//!
//! The library is loaded at run time, so that programs are built and run without it. A [`TicketAcceptor`] needs only a
//! keytab: no krb5.conf, no DNS and no domain controller. The module `functions` has the C declarations, and each type
//! here releases what the library has allocated for it.
//!
//! A [`KerberosClient`] acts as the server's own account towards a domain controller.

mod client;
mod client_functions;
mod error;
mod functions;
mod initiator;
mod inspection;
mod owned;

use std::ffi::CString;
use std::fmt;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::null_mut;
use std::sync::Arc;
use std::time::Duration;

use zeroize::Zeroizing;

pub use client::{ClientKey, KerberosClient};
pub use error::{GssError, GssLoadError};
use functions::{
    COMPLETE, CONTINUE_NEEDED, CredStore, CredStoreElement, ERROR_MASK, GssBuffer, GssFunctions,
    INDEFINITE, KERBEROS, LUCID_CONTEXT, LucidContext, MessagePart, OidSet, SESSION_KEY,
};
pub use initiator::{InitiatorContext, MessageProtection};
pub use inspection::ApRequestInfo;
use owned::{OwnedBuffer, OwnedBufferSet, OwnedContext, OwnedCredentials, OwnedName, call};

/// First byte of a KRB_AP_REQ (RFC 4120 5.5.1).
const AP_REQ: u8 = 0x6E;

/// The system's GSSAPI library.
#[derive(Clone, Debug)]
pub struct GssLibrary(Arc<GssFunctions>);

impl GssLibrary {
    /// Loads the library. Fails if MIT krb5 1.13 or newer is not installed.
    pub fn load() -> Result<GssLibrary, GssLoadError> {
        GssFunctions::load().map(|functions| GssLibrary(Arc::new(functions)))
    }
}

/// Verifies tickets with the keys of one keytab. Every key is accepted, whatever service name clients use for it.
#[derive(Debug)]
pub struct TicketAcceptor {
    credentials: OwnedCredentials,
    keytab: CString,
}

/// A ticket that was verified. `Debug` never shows the key.
pub struct EstablishedContext {
    /// The client's principal, such as `jane@EXAMPLE.ORG`.
    pub client: String,
    /// The key that client and server share now.
    pub session_key: Zeroizing<Vec<u8>>,
    /// The authorization data of a Windows domain ([MS-PAC]), whose signature was verified. None from other realms.
    pub pac: Option<Vec<u8>>,
    /// When the ticket expires, since 1970. This may have been some minutes ago, because clocks differ.
    pub expires_at: Duration,
    /// The token that proves the server's identity to the client.
    pub reply: Vec<u8>,
    context: OwnedContext,
}

/// The result of a token.
#[derive(Debug)]
pub enum AcceptStep {
    /// The ticket is valid.
    Complete(Box<EstablishedContext>),
    /// The client has to send another token. Remote procedure calls need three (GSS_C_DCE_STYLE).
    ContinueNeeded(PendingContext),
}

/// An exchange that needs another token of the client.
pub struct PendingContext {
    /// The token for the client.
    pub reply: Vec<u8>,
    context: OwnedContext,
}

impl fmt::Debug for PendingContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PendingContext")
    }
}

impl TicketAcceptor {
    /// Opens a keytab. Its keys are read again for each ticket.
    pub fn new(library: &GssLibrary, keytab: &Path) -> Result<TicketAcceptor, GssError> {
        let path = CString::new(keytab.as_os_str().as_bytes())
            .map_err(|_| GssError::without_status("the path of the keytab contains a null"))?;
        // The library's replay cache protects one host only. The caller keeps one, with the help of `inspect`.
        let elements = [
            CredStoreElement { key: c"keytab".as_ptr(), value: path.as_ptr() },
            CredStoreElement { key: c"rcache".as_ptr(), value: c"none:".as_ptr() },
        ];
        let store = CredStore { count: elements.len() as u32, elements: elements.as_ptr() };
        // Other mechanisms, which plugins of the library may add, are not used.
        let mechanisms = OidSet { count: 1, elements: &KERBEROS };
        let functions = &library.0;
        let mut handle = null_mut();
        call(functions, |minor| {
            // SAFETY: the store and what it points to live until the call returns. The other pointers may be null.
            unsafe {
                (functions.acquire_cred_from)(
                    minor,
                    null_mut(),
                    INDEFINITE,
                    &mechanisms,
                    functions::ACCEPT,
                    &store,
                    &mut handle,
                    null_mut(),
                    null_mut(),
                )
            }
        })?;
        Ok(TicketAcceptor { credentials: OwnedCredentials::new(functions, handle), keytab: path })
    }

    /// Verifies the first token of a client.
    pub fn accept(&self, token: &[u8]) -> Result<AcceptStep, GssError> {
        self.step(OwnedContext::new(self.credentials.functions()), token)
    }

    /// Returns the content of the AP-REQ in a token that [`TicketAcceptor::accept`] has accepted.
    pub fn inspect(&self, ap_request: &[u8]) -> Result<ApRequestInfo, GssError> {
        inspection::inspect(self.credentials.functions(), &self.keytab, ap_request)
    }

    /// Verifies the next token of a client.
    pub fn continue_accept(
        &self,
        pending: PendingContext,
        token: &[u8],
    ) -> Result<AcceptStep, GssError> {
        self.step(pending.context, token)
    }

    fn step(&self, mut context: OwnedContext, token: &[u8]) -> Result<AcceptStep, GssError> {
        let functions = self.credentials.functions();
        let input = GssBuffer::of(token);
        let mut client = OwnedName::new(functions);
        let mut reply = OwnedBuffer::new(functions);
        let status = call(functions, |minor| {
            // SAFETY: all pointers are valid for the call. The library only reads `input`, and allocates what it returns.
            unsafe {
                (functions.accept_sec_context)(
                    minor,
                    context.slot(),
                    self.credentials.handle(),
                    &input,
                    null_mut(),
                    client.slot(),
                    null_mut(),
                    reply.slot(),
                    null_mut(),
                    null_mut(),
                    null_mut(),
                )
            }
        })
        .map_err(|error| error.with_token(reply.to_vec()))?;
        if status & CONTINUE_NEEDED != 0 {
            // Only tokens of this style have no header. For others, the library has an error to report.
            return match token.first() {
                Some(&AP_REQ) => Ok(AcceptStep::ContinueNeeded(PendingContext {
                    reply: reply.to_vec(),
                    context,
                })),
                _ => Err(GssError::without_status("the client wants to exchange further tokens")),
            };
        }
        Ok(AcceptStep::Complete(Box::new(EstablishedContext {
            client: client.display()?,
            session_key: session_key(functions, &context)?,
            pac: client.attribute(c"urn:mspac:"),
            expires_at: end_time(functions, &context)?,
            reply: reply.to_vec(),
            context,
        })))
    }
}

impl EstablishedContext {
    /// Signs a message for the client (GSS_GetMIC).
    pub fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let functions = self.context.functions().clone();
        let message = GssBuffer::of(message);
        let mut signature = OwnedBuffer::new(&functions);
        call(&functions, |minor| {
            // SAFETY: the context is established, and the buffers are valid for the call.
            unsafe {
                (functions.get_mic)(minor, self.context.handle(), 0, &message, signature.slot())
            }
        })?;
        Ok(signature.to_vec())
    }

    /// Encrypts a part of a message, and returns a signature of the whole plain text ([MS-KILE] 3.4.5.4).
    pub fn seal(&mut self, message: &mut [u8], part: Range<usize>) -> Result<Vec<u8>, GssError> {
        let functions = self.context.functions().clone();
        let (before, rest) = message.split_at_mut(part.start);
        let (sealed, after) = rest.split_at_mut(part.len());
        let mut parts = [
            MessagePart::signed(before),
            MessagePart::sealed(sealed),
            MessagePart::signed(after),
            MessagePart::new_signature(),
        ];
        call(&functions, |minor| {
            // SAFETY: the context is established, and the parts are valid for the call. The library allocates the last one.
            unsafe {
                (functions.wrap_iov)(
                    minor,
                    self.context.handle(),
                    1,
                    0,
                    null_mut(),
                    parts.as_mut_ptr(),
                    parts.len() as i32,
                )
            }
        })?;
        let signature = owned::copy(&parts[3].buffer);
        // SAFETY: the library has allocated the last part, which is not used any more.
        unsafe { (functions.release_iov_buffer)(&mut 0, &mut parts[3], 1) };
        Ok(signature)
    }

    /// Decrypts a part of a message, and verifies the client's signature of the whole plain text.
    pub fn unseal(
        &mut self,
        message: &mut [u8],
        part: Range<usize>,
        signature: &[u8],
    ) -> Result<(), GssError> {
        let functions = self.context.functions().clone();
        let mut signature = signature.to_vec();
        let (before, rest) = message.split_at_mut(part.start);
        let (sealed, after) = rest.split_at_mut(part.len());
        let mut parts = [
            MessagePart::signature(&mut signature),
            MessagePart::signed(before),
            MessagePart::sealed(sealed),
            MessagePart::signed(after),
        ];
        let mut encrypted = 0;
        let status = call(&functions, |minor| {
            // SAFETY: the context is established, and the parts are valid for the call.
            unsafe {
                (functions.unwrap_iov)(
                    minor,
                    self.context.handle(),
                    &mut encrypted,
                    null_mut(),
                    parts.as_mut_ptr(),
                    parts.len() as i32,
                )
            }
        })?;
        match status {
            COMPLETE if encrypted != 0 => Ok(()),
            _ => Err(GssError::without_status("the message is not encrypted, or out of sequence")),
        }
    }

    /// Verifies the client's signature of a message (GSS_VerifyMIC).
    pub fn verify(&mut self, message: &[u8], signature: &[u8]) -> Result<(), GssError> {
        let functions = self.context.functions().clone();
        let message = GssBuffer::of(message);
        let signature = GssBuffer::of(signature);
        let status = call(&functions, |minor| {
            // SAFETY: the context is established, and the buffers are valid for the call.
            unsafe {
                (functions.verify_mic)(
                    minor,
                    self.context.handle(),
                    &message,
                    &signature,
                    null_mut(),
                )
            }
        })?;
        match status {
            COMPLETE => Ok(()),
            _ => Err(GssError::without_status("the signature is out of sequence")),
        }
    }
}

impl fmt::Debug for EstablishedContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EstablishedContext").field("client", &self.client).finish_non_exhaustive()
    }
}

fn session_key(
    functions: &Arc<GssFunctions>,
    context: &OwnedContext,
) -> Result<Zeroizing<Vec<u8>>, GssError> {
    let mut set = OwnedBufferSet::new(functions);
    call(functions, |minor| {
        // SAFETY: the context is established, the OID is static, and the library allocates the set.
        unsafe {
            (functions.inquire_sec_context_by_oid)(
                minor,
                context.handle(),
                &SESSION_KEY,
                set.slot(),
            )
        }
    })?;
    let key = set.first().filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| GssError::without_status("the ticket has no session key"))?;
    Ok(Zeroizing::new(key))
}

/// When the ticket of a context expires. The lifetime that other functions return includes the tolerated clock skew.
fn end_time(functions: &Arc<GssFunctions>, context: &OwnedContext) -> Result<Duration, GssError> {
    let mut set = OwnedBufferSet::new(functions);
    call(functions, |minor| {
        // SAFETY: the context is established, the OID is static, and the library allocates the set.
        unsafe {
            (functions.inquire_sec_context_by_oid)(
                minor,
                context.handle(),
                &LUCID_CONTEXT,
                set.slot(),
            )
        }
    })?;
    let pointer = set.first().and_then(|bytes| bytes.try_into().ok()).map(usize::from_ne_bytes);
    let lucid = pointer.unwrap_or_default() as *mut LucidContext;
    if lucid.is_null() {
        return Err(GssError::without_status("the end of the ticket is unknown"));
    }
    // SAFETY: the only buffer of the set has the address of a structure that the caller must free.
    let end_time = unsafe {
        let end_time = (*lucid).end_time;
        (functions.free_lucid_sec_context)(&mut 0, lucid.cast());
        end_time
    };
    Ok(Duration::from_secs(end_time.into()))
}

/// True if a status has an error. Other bits only supply information.
fn is_error(status: u32) -> bool {
    status & ERROR_MASK != 0
}
