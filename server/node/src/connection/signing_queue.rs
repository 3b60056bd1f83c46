//! Signs and verifies the large messages of all connections in batches.
//!
//! No message waits for company: a worker takes what has gathered while it signed the last batch. A further worker starts
//! whenever a full batch is waiting.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::crypto::{SIGNING_BATCH_MAX, Sender, SigningInput, sign_batch};
use holdfast_proto::header::{HEADER_SIZE, SIGNATURE_RANGE};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::sync::oneshot;

use super::small_messages::gains_from_batches;
use crate::framing::SessionSecurity;

/// Shorter messages are signed sooner than they are passed to another task.
const BATCHED_BYTES_MIN: usize = 128 << 10;

/// The messages of a node that wait for their signatures.
#[derive(Default)]
pub struct SigningQueue(Arc<Mutex<QueueState>>);

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<SigningJob>,
    workers: usize,
}

struct SigningJob {
    security: Arc<SessionSecurity>,
    sender: Sender,
    header: [u8; HEADER_SIZE],
    body: Vec<u8>,
    data: Bytes,
    result: oneshot::Sender<[u8; 16]>,
}

impl SigningQueue {
    /// True if a message of this length belongs in the queue.
    pub fn is_worthwhile(security: &SessionSecurity, length: usize) -> bool {
        length >= BATCHED_BYTES_MIN && gains_from_batches(security, length)
    }

    /// True if a request has the right signature.
    pub async fn verify(&self, security: &Arc<SessionSecurity>, message: &Bytes) -> bool {
        let Some(header) = message.get(..HEADER_SIZE) else { return false };
        let signature =
            self.sign(security, Sender::Client, header, message.slice(HEADER_SIZE..)).await;
        signature.is_some_and(|signature| signature.ct_eq(&header[SIGNATURE_RANGE]).into())
    }

    /// The signature of `head` followed by `data`. None if `head` has no whole header, or the runtime is shutting down.
    pub async fn sign(
        &self,
        security: &Arc<SessionSecurity>,
        sender: Sender,
        head: &[u8],
        data: Bytes,
    ) -> Option<[u8; 16]> {
        let (header, body) = head.split_first_chunk()?;
        let (result, signature) = oneshot::channel();
        self.push(SigningJob {
            security: Arc::clone(security),
            sender,
            header: *header,
            body: body.to_vec(),
            data,
            result,
        });
        signature.await.ok()
    }

    fn push(&self, job: SigningJob) {
        let mut state = self.0.lock();
        state.jobs.push_back(job);
        if state.jobs.len() > state.workers * SIGNING_BATCH_MAX {
            state.workers += 1;
            tokio::spawn(work(Arc::clone(&self.0)));
        }
    }
}

async fn work(state: Arc<Mutex<QueueState>>) {
    loop {
        // Requests that are ready to run come first: they join the batch, or send the results of the last one.
        tokio::task::yield_now().await;
        let jobs: Vec<SigningJob> = {
            let mut state = state.lock();
            let count = state.jobs.len().min(SIGNING_BATCH_MAX);
            if count == 0 {
                state.workers -= 1;
                return;
            }
            state.jobs.drain(..count).collect()
        };
        let inputs =
            jobs.iter().map(|SigningJob { security, sender, header, body, data, .. }| {
                SigningInput { key: security.signing(), sender: *sender, header, body, data }
            });
        let signatures = sign_batch(&Vec::from_iter(inputs));
        for (job, signature) in jobs.into_iter().zip(signatures) {
            // The receiver is gone if its runtime is shutting down.
            let _ = job.result.send(signature);
        }
    }
}
