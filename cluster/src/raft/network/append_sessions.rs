//! Receives append sessions. Each one has its own append stream in Raft. Replication and heartbeats therefore do not
//! wait for each other, and the requests of one session keep their order.

use std::collections::BTreeMap;

use futures::StreamExt;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;

use super::frame::FrameBody;
use super::pb;
use super::reply_sender::ReplySender;
use crate::raft::messages::{decode_append_request, encode_append_reply};
use crate::raft::storage::Raft;
use crate::raft::type_config::TypeConfig;
use crate::task;

/// Sessions that one stream may have open; a leader needs one for each of its terms.
const SESSIONS_MAX: usize = 16;
/// Requests of a session that may wait; a peer keeps to a far smaller window.
const QUEUE_MAX: usize = 64;

/// The sessions of one stream.
#[derive(Default)]
pub struct AppendSessions {
    open: BTreeMap<u64, mpsc::Sender<(u64, AppendEntriesRequest<TypeConfig>)>>,
}

impl AppendSessions {
    /// Refuses a request, and all later ones of its session: nothing may be appended behind a gap.
    pub fn refuse(&mut self, tag: u64, append: &pb::Append, reason: String, replies: &ReplySender) {
        self.open.remove(&append.session);
        replies.fail(tag, reason);
    }

    /// Takes a request, and answers it on `replies` once Raft has.
    pub fn receive(&mut self, raft: &Raft, tag: u64, append: pb::Append, replies: &ReplySender) {
        let session = append.session;
        let first = append.first;
        if append.end {
            self.open.remove(&session);
            return;
        }
        let request = match decode_append_request(append) {
            Ok(request) => request,
            Err(error) => return replies.fail(tag, error.to_string()),
        };
        if session == 0 {
            task::spawn(append_without_session(raft.clone(), tag, request, replies.clone()));
            return;
        }
        if first {
            self.open.retain(|_, queue| !queue.is_closed());
            if self.open.len() >= SESSIONS_MAX {
                self.open.pop_first();
            }
            let (queue, requests) = mpsc::channel(QUEUE_MAX);
            task::spawn(run_session(raft.clone(), requests, replies.clone()));
            self.open.insert(session, queue);
        }
        let is_queued = match self.open.get(&session) {
            Some(queue) => queue.try_send((tag, request)).is_ok(),
            None => false,
        };
        if !is_queued {
            self.open.remove(&session);
            replies.fail(tag, "no such append session".to_owned());
        }
    }
}

async fn append_without_session(
    raft: Raft,
    tag: u64,
    request: AppendEntriesRequest<TypeConfig>,
    replies: ReplySender,
) {
    match raft.append_entries(request).await {
        Ok(outcome) => replies.reply(tag, FrameBody::Appended(encode_append_reply(&outcome))),
        Err(error) => replies.fail(tag, error.to_string()),
    }
}

async fn run_session(
    raft: Raft,
    mut requests: mpsc::Receiver<(u64, AppendEntriesRequest<TypeConfig>)>,
    replies: ReplySender,
) {
    let (tags_tx, mut tags) = mpsc::unbounded_channel();
    let input = futures::stream::poll_fn(move |cx| {
        requests.poll_recv(cx).map(|next| {
            next.map(|(tag, request)| {
                // The other end lives as long as the session.
                let _ = tags_tx.send(tag);
                request
            })
        })
    });
    let mut output = std::pin::pin!(raft.stream_append(input));
    while let Some(result) = output.next().await {
        // Answers come in the order of the requests, so the oldest tag is the one answered.
        let Some(tag) = tags.recv().await else { return };
        match result {
            Ok(outcome) => replies.reply(tag, FrameBody::Appended(encode_append_reply(&outcome))),
            Err(fatal) => replies.fail(tag, fatal.to_string()),
        }
    }
    // What was queued behind a refusal is not carried out; the sender must not wait for it.
    while let Ok(tag) = tags.try_recv() {
        replies.fail(tag, "the append session has ended".to_owned());
    }
}
