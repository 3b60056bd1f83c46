//! The client's end of a security context with mutual authentication (RFC 2743 2.2.1).

use std::ptr::null_mut;
use std::sync::Arc;

use crate::client_functions::ClientFunctions;
use crate::functions::{COMPLETE, GssBuffer, KERBEROS, PRINCIPAL_NAME};
use crate::owned::{OwnedBuffer, OwnedContext, OwnedCredentials, OwnedName, call};
use crate::{GssError, KerberosClient};

/// GSS_C_MUTUAL_FLAG, GSS_C_REPLAY_FLAG, GSS_C_SEQUENCE_FLAG, GSS_C_CONF_FLAG and GSS_C_INTEG_FLAG.
const CONTEXT_FLAGS: u32 = 2 | 4 | 8 | 16 | 32;

/// How a message is protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageProtection {
    Signed,
    /// Signed and encrypted.
    Sealed,
}

/// A security context with a service that has proven its identity.
pub struct InitiatorContext {
    functions: Arc<ClientFunctions>,
    context: OwnedContext,
}

impl InitiatorContext {
    /// Authenticates a client that has logged on. `exchange` sends a token to the service and returns its reply.
    pub fn establish<E: From<GssError>>(
        client: &KerberosClient,
        service: &str,
        exchange: impl FnOnce(&[u8]) -> Result<Vec<u8>, E>,
    ) -> Result<InitiatorContext, E> {
        let KerberosClient { gss, functions, ticket_cache, .. } = client;
        // GSSAPI would look for a server in the host's krb5.conf, unless the ticket is in the cache.
        client.fetch_ticket(service)?;
        let mut handle = null_mut();
        call(gss, |minor| {
            // SAFETY: the cache outlives the credentials, which end with this function.
            unsafe {
                (functions.import_cred)(minor, *ticket_cache, null_mut(), null_mut(), &mut handle)
            }
        })?;
        let credentials = OwnedCredentials::new(gss, handle);
        let mut name = OwnedName::new(gss);
        let service = GssBuffer::of(service.as_bytes());
        call(gss, |minor| {
            // SAFETY: the library only reads the text, and allocates the name.
            unsafe { (functions.import_name)(minor, &service, &PRINCIPAL_NAME, name.slot()) }
        })?;
        let mut context = OwnedContext::new(gss);
        let mut step = |input: &[u8]| {
            let mut output = OwnedBuffer::new(gss);
            let status = call(gss, |minor| {
                // SAFETY: all handles came from the library, which only reads `input` and allocates `output`.
                unsafe {
                    (functions.init_sec_context)(
                        minor,
                        credentials.handle(),
                        context.slot(),
                        *name.slot(),
                        &KERBEROS,
                        CONTEXT_FLAGS,
                        0,
                        null_mut(),
                        &GssBuffer::of(input),
                        null_mut(),
                        output.slot(),
                        null_mut(),
                        null_mut(),
                    )
                }
            });
            status.map(|status| (status, output.to_vec()))
        };
        let (_, request) = step(&[])?;
        match step(&exchange(&request)?)? {
            (COMPLETE, _) => Ok(InitiatorContext { functions: Arc::clone(functions), context }),
            _ => Err(GssError::without_status("the service has not proven its identity").into()),
        }
    }

    /// Protects a message for the service.
    pub fn wrap_message(
        &mut self,
        message: &[u8],
        protection: MessageProtection,
    ) -> Result<Vec<u8>, GssError> {
        let context = self.context.handle();
        let seal = (protection == MessageProtection::Sealed).into();
        let input = GssBuffer::of(message);
        let mut output = OwnedBuffer::new(self.context.functions());
        call(self.context.functions(), |minor| {
            // SAFETY: the context is established. The library only reads `input`, and allocates `output`.
            unsafe {
                (self.functions.wrap)(minor, context, seal, 0, &input, null_mut(), output.slot())
            }
        })?;
        Ok(output.to_vec())
    }

    /// Verifies the next message of the service, and returns its content.
    pub fn unwrap_message(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        let context = self.context.handle();
        let input = GssBuffer::of(token);
        let mut output = OwnedBuffer::new(self.context.functions());
        let status = call(self.context.functions(), |minor| {
            // SAFETY: the context is established. The library only reads `input`, and allocates `output`.
            unsafe {
                (self.functions.unwrap)(
                    minor,
                    context,
                    &input,
                    output.slot(),
                    null_mut(),
                    null_mut(),
                )
            }
        })?;
        match status {
            COMPLETE => Ok(output.to_vec()),
            _ => Err(GssError::without_status("a message is replayed or out of order")),
        }
    }
}
