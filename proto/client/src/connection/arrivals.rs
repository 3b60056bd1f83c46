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
use tokio::sync::mpsc;

use super::protection::Protection;
use super::{BreakHandler, CREDITS, Inner, Leases, Waiting, encoded};
use crate::Answer;

impl Inner {
    /// Processes one frame.
    pub(super) fn take(&self, mut frame: Bytes) {
        let is_encrypted = FrameKind::of(&frame) == FrameKind::Encrypted;
        if is_encrypted {
            let protection = self.state.lock().protection.clone();
            let Some(decrypted) = protection.decrypted(&frame) else {
                self.bad("a frame that is encrypted with another key".to_owned());
                return self.close();
            };
            frame = decrypted;
        }
        let parts = match compound::split(&frame, 8) {
            Ok(parts) => parts,
            Err(error) => return self.bad(format!("a frame that is no messages: {error}")),
        };
        for part in parts {
            if part.header.message_id == UNSOLICITED {
                self.take_break(part.header, part.message);
            } else {
                self.take_answer(part.header, part.message, is_encrypted);
            }
        }
    }

    fn take_answer(&self, header: Header, message: Bytes, is_encrypted: bool) {
        let interim = header.status == NtStatus::PENDING;
        let mut state = self.state.lock();
        state.credits += u32::from(header.credits);
        let protection = state.protection.clone();
        // A request that its sender gave up may still be answered. The server is not to blame.
        let command = state.waiting.get(&header.message_id).map(|waiting| waiting.command);
        let answers = match interim {
            true => state.waiting.get(&header.message_id).map(|waiting| waiting.answers.clone()),
            false => state.waiting.remove(&header.message_id).map(|waiting| waiting.answers),
        };
        drop(state);
        self.credits_came.notify_waiters();
        if !header.is_response() || command.is_some_and(|command| command != header.command) {
            return self.bad(format!("{header:?} answers another request"));
        }
        let is_protected = match &protection {
            Protection::None => true,
            Protection::Signed(_) if interim || is_encrypted => true,
            Protection::Signed(key) => {
                header.flags.contains(HeaderFlags::SIGNED)
                    && key.verify_message(Sender::Server, &message)
            }
            Protection::Encrypted(_) => is_encrypted,
        };
        if !is_protected {
            // A server without the session has no key to sign this status with.
            if header.status != NtStatus::USER_SESSION_DELETED {
                self.bad(format!("{header:?} is not signed or encrypted, or wrongly"));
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
                    leases.lock().granted(&lease);
                }
            }
            BreakHandler::Observer(observe) => observe(Answer { header, message: message.clone() }),
        }
        if let Some(answers) = answers {
            // The sender of the request may have stopped waiting.
            let _ = answers.send(Answer { header, message });
        }
    }

    fn take_break(&self, header: Header, message: Bytes) {
        let leases = match &self.break_handler {
            BreakHandler::Cache(leases) => leases,
            BreakHandler::Observer(observe) => return observe(Answer { header, message }),
        };
        match Response::decode(&header, &message) {
            Ok(Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification))) => {
                self.lease_break(leases, &notification);
            }
            other => self.bad(format!("unasked for: {other:?}")),
        }
    }

    /// Processes a lease break and acknowledges it ([MS-SMB2] 3.2.5.19.2).
    fn lease_break(&self, leases: &Mutex<Leases>, notification: &LeaseBreakNotification) {
        let Some(lease_state) = leases.lock().broken(notification) else { return };
        if !notification.flags.contains(LeaseBreakFlags::ACK_REQUIRED) {
            return;
        }
        let lease_key = notification.lease_key;
        let acknowledgement =
            OplockBreakAcknowledgment::Lease(LeaseBreak { flags: 0, lease_key, lease_state });
        let mut state = self.state.lock();
        let header = state.acknowledging.header(Opcode::OPLOCK_BREAK, state.next_id, CREDITS);
        // This may exceed the credits, but only by those that responses under way will grant.
        state.credits = state.credits.saturating_sub(1);
        state.next_id += 1;
        let (answers, _) = mpsc::unbounded_channel();
        state.waiting.insert(header.message_id, Waiting { command: Opcode::OPLOCK_BREAK, answers });
        let message = encoded(&acknowledgement.into(), header, &state.protection);
        self.frame(&state, &[message]);
    }
}
