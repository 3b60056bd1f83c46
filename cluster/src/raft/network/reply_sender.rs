//! The sending end for the replies on a stream that another node has opened.

use tokio::sync::mpsc;
use tonic::Status;

use super::frame::{FrameBody, to_packet};
use super::pb;

/// Sends the replies of one stream.
#[derive(Clone)]
pub struct ReplySender(pub(super) mpsc::UnboundedSender<Result<pb::Packet, Status>>);

impl ReplySender {
    /// Sends a reply. If the stream has ended, the requesting node notices that itself.
    pub fn reply(&self, tag: u64, body: FrameBody) {
        let _ = self.0.send(Ok(to_packet(tag, body)));
    }

    /// Replies that a request could not be carried out.
    pub fn fail(&self, tag: u64, reason: String) {
        self.reply(tag, FrameBody::Failed(reason));
    }
}
