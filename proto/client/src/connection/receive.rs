//! Processes messages from the server. Responses are matched with their requests once their signatures are
//! checked. Lease breaks are processed in the order in which they arrive.

use bytes::Bytes;
use holdfast_proto::crypto::Sender;
use holdfast_proto::frame::{FrameKind, compound};
use holdfast_proto::header::{Header, HeaderFlags, UNSOLICITED};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, LeaseBreakFlags, LeaseBreakNotification, OplockBreakAcknowledgment,
    OplockBreakResponse,
};
use holdfast_proto::{NtStatus, Opcode};
use parking_lot::Mutex;

use super::protection::MessageProtection;
use super::{BreakHandler, CREDITS_REQUESTED, LeaseCache, SharedConnection, encode_request};
use crate::RawResponse;

impl SharedConnection {
    /// Processes one frame. `is_verified`: its signature was checked in a batch.
    pub(super) fn process_frame(&self, mut frame: Bytes, is_verified: bool) {
        let is_encrypted = FrameKind::of(&frame) == FrameKind::Encrypted;
        if is_encrypted {
            let protection = {
                let state = self.state.lock();
                // A break can arrive before the logon of a further channel has returned.
                state.shared_encryption.as_ref().unwrap_or(&state.protection).clone()
            };
            let Some(decrypted) = protection.decrypt(&frame) else {
                self.report_violation("a frame that is encrypted with another key".to_owned());
                return self.close();
            };
            frame = decrypted;
        }
        let parts = match compound::split(&frame, 8) {
            Ok(parts) => parts,
            Err(error) => {
                return self.report_violation(format!("a frame with malformed messages: {error}"));
            }
        };
        for part in parts {
            if part.header.message_id == UNSOLICITED {
                self.process_break(part.header, part.message);
            } else {
                self.process_response(part.header, part.message, is_encrypted, is_verified);
            }
        }
    }

    fn process_response(
        &self,
        header: Header,
        message: Bytes,
        is_encrypted: bool,
        is_verified: bool,
    ) {
        let is_interim = header.status == NtStatus::PENDING;
        let mut state = self.state.lock();
        state.credits.grant(header.credits);
        let protection = state.protection.clone();
        // The last response of a binding has the signature of the new channel, which the logon checks.
        let is_binding = state.binding.is_some();
        // A response to an abandoned request is not a violation.
        let command = state.pending.get(&header.message_id).map(|pending| pending.command);
        let responses = match is_interim {
            true => state.pending.get(&header.message_id).map(|pending| pending.responses.clone()),
            false => state.pending.remove(&header.message_id).map(|pending| pending.responses),
        };
        drop(state);
        self.credits_granted.notify_waiters();
        if !header.is_response() || command.is_some_and(|command| command != header.command) {
            return self.report_violation(format!("{header:?} does not match its request"));
        }
        let is_protected = match &protection {
            MessageProtection::None => true,
            MessageProtection::Signed(_) if is_interim || is_encrypted || is_binding => true,
            MessageProtection::Signed(key) => {
                header.flags.contains(HeaderFlags::SIGNED)
                    && (is_verified || key.verify_message(Sender::Server, &message))
            }
            MessageProtection::Encrypted(..) => is_encrypted,
        };
        if !is_protected {
            // A server without the session has no key to sign this status with.
            if header.status != NtStatus::USER_SESSION_DELETED {
                self.report_violation(format!("{header:?} lacks a valid signature or encryption"));
            }
            return self.close();
        }
        match &self.break_handler {
            // The lease is recorded before later messages are processed: a lease break may follow at once.
            BreakHandler::Cache(leases) => {
                if header.command == Opcode::CREATE
                    && header.status.is_success()
                    && let Ok(Response::Create(create)) = Response::decode(&header, &message)
                    && let Some(lease) = create.contexts.lease
                {
                    leases.lock().record_grant(&lease);
                }
            }
            BreakHandler::Observer(observe) => {
                observe(RawResponse { header, message: message.clone() })
            }
        }
        if let Some(responses) = responses {
            // The sender of the request may have stopped waiting.
            let _ = responses.send(RawResponse { header, message });
        }
    }

    fn process_break(&self, header: Header, message: Bytes) {
        self.state.lock().credits.grant_unsolicited(header.credits);
        let leases = match &self.break_handler {
            BreakHandler::Cache(leases) => leases,
            BreakHandler::Observer(observe) => return observe(RawResponse { header, message }),
        };
        match Response::decode(&header, &message) {
            Ok(Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification))) => {
                self.process_lease_break(leases, &notification);
            }
            other => self.report_violation(format!("an unexpected unsolicited message: {other:?}")),
        }
    }

    /// Processes a lease break and acknowledges it ([MS-SMB2] 3.2.5.19.2).
    fn process_lease_break(
        &self,
        leases: &Mutex<LeaseCache>,
        notification: &LeaseBreakNotification,
    ) {
        let Some(lease_state) = leases.lock().record_break(notification) else { return };
        if !notification.flags.contains(LeaseBreakFlags::ACK_REQUIRED) {
            return;
        }
        let lease_key = notification.lease_key;
        let acknowledgement =
            OplockBreakAcknowledgment::Lease(LeaseBreak { flags: 0, lease_key, lease_state });
        let mut state = self.state.lock();
        let message_id = state.credits.spend_or_borrow();
        let header = state.acknowledgment_envelope.header(
            Opcode::OPLOCK_BREAK,
            message_id,
            CREDITS_REQUESTED,
        );
        // Nobody waits for the response.
        drop(state.expect_response(&header));
        let message = encode_request(&acknowledgement.into(), header, &state.protection);
        self.send_frame(&state, &[message]);
    }
}
