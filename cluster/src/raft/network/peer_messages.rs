//! Encoding of the requests that nodes send each other.

use std::time::Duration;

use holdfast_proto::types::{FileKey, Guid, OpenId, SessionId, VolumeId};

use super::pb;
use crate::command::{LeaseName, OpenRef};
use crate::peer::{EXAMINE_BYTES_MAX, PeerReply, PeerRequest, SecretBytes};
use crate::raft::messages::MalformedMessage;

/// How long a request may take if its sender does not say how long it waits.
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Encodes a request of this incarnation, which waits for the reply for `timeout`.
pub fn encode_request(from_incarnation: u64, timeout: Duration, request: &PeerRequest) -> pb::Ask {
    use pb::ask::Question;
    let question = match request {
        PeerRequest::Barrier { file, index } => {
            Question::Barrier(pb::Barrier { file: Some(encode_file_key(*file)), index: *index })
        }
        PeerRequest::Release { open, session } => Question::Release(pb::Release {
            open: open.open.0,
            generation: open.generation,
            session: session.0,
        }),
        PeerRequest::CloseOpen { open, session } => Question::CloseOpen(pb::Release {
            open: open.open.0,
            generation: open.generation,
            session: session.0,
        }),
        PeerRequest::EndSession { session } => {
            Question::EndSession(pb::EndSession { session: session.0 })
        }
        PeerRequest::AwaitBreakSent { client_guid, key, epoch, index } => {
            Question::BreakTold(pb::BreakTold {
                client_guid: client_guid.0.to_vec().into(),
                key: key.to_bytes().into(),
                epoch: u32::from(*epoch),
                index: *index,
            })
        }
        PeerRequest::Withdraw => Question::Withdraw(pb::Withdraw {}),
        PeerRequest::ResumeServing => Question::ServeAgain(pb::ServeAgain {}),
        PeerRequest::Retire => Question::Retire(pb::Retire {}),
        PeerRequest::RecallDelegation { dir } => Question::GiveBack(encode_file_key(*dir)),
        PeerRequest::ClaimFile { file, dir, delegation_index } => {
            Question::ClaimFile(pb::ClaimFile {
                file: Some(encode_file_key(*file)),
                dir: Some(encode_file_key(*dir)),
                delegation_index: *delegation_index,
            })
        }
        PeerRequest::RecallClaim { file } => Question::RecallClaim(encode_file_key(*file)),
        PeerRequest::RecallSubtree { top } => Question::RecallSubtree(encode_file_key(*top)),
        PeerRequest::Examine(question) => Question::Examine(question.clone()),
        PeerRequest::Handover(step) => Question::Handover(step.0.clone()),
    };
    let within_millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    pb::Ask { from_incarnation, question: Some(question), within_millis, asked_by: 0 }
}

/// How long the requesting node waits for the reply.
pub fn request_timeout(ask: &pb::Ask) -> Duration {
    match ask.within_millis {
        0 => REQUEST_TIMEOUT_DEFAULT,
        millis => Duration::from_millis(millis.into()),
    }
}

/// Decodes a request.
///
/// # Errors
/// This version does not know the request, or a field has the wrong size.
pub fn decode_request(ask: pb::Ask) -> Result<PeerRequest, MalformedMessage> {
    use pb::ask::Question;
    Ok(match ask.question.ok_or(MalformedMessage("question is missing"))? {
        Question::Barrier(barrier) => {
            let file = barrier.file.ok_or(MalformedMessage("barrier without a file"))?;
            PeerRequest::Barrier { file: decode_file_key(&file), index: barrier.index }
        }
        Question::Release(release) => PeerRequest::Release {
            open: OpenRef { open: OpenId(release.open), generation: release.generation },
            session: SessionId(release.session),
        },
        Question::CloseOpen(close) => PeerRequest::CloseOpen {
            open: OpenRef { open: OpenId(close.open), generation: close.generation },
            session: SessionId(close.session),
        },
        Question::EndSession(end) => PeerRequest::EndSession { session: SessionId(end.session) },
        Question::BreakTold(sent) => PeerRequest::AwaitBreakSent {
            client_guid: decode_guid(&sent.client_guid)?,
            key: LeaseName::from_bytes(&sent.key).ok_or(MalformedMessage("the name of a lease"))?,
            epoch: sent.epoch.try_into().map_err(|_| MalformedMessage("epoch"))?,
            index: sent.index,
        },
        Question::Withdraw(_) => PeerRequest::Withdraw,
        Question::ServeAgain(_) => PeerRequest::ResumeServing,
        Question::Retire(_) => PeerRequest::Retire,
        Question::GiveBack(dir) => PeerRequest::RecallDelegation { dir: decode_file_key(&dir) },
        Question::ClaimFile(claim) => PeerRequest::ClaimFile {
            file: decode_file_key(&claim.file.ok_or(MalformedMessage("claim without a file"))?),
            dir: decode_file_key(&claim.dir.ok_or(MalformedMessage("claim without a directory"))?),
            delegation_index: claim.delegation_index,
        },
        Question::RecallClaim(file) => PeerRequest::RecallClaim { file: decode_file_key(&file) },
        Question::RecallSubtree(top) => PeerRequest::RecallSubtree { top: decode_file_key(&top) },
        Question::Examine(question) if question.len() > EXAMINE_BYTES_MAX => {
            return Err(MalformedMessage("examination"));
        }
        Question::Examine(question) => PeerRequest::Examine(question),
        Question::Handover(step) => PeerRequest::Handover(SecretBytes(step)),
    })
}

fn encode_file_key(file: FileKey) -> pb::FileKey {
    let high = (file.file >> 64) as u64;
    let low = file.file as u64;
    pb::FileKey { volume: file.volume.0, file_high: high, file_low: low }
}

fn decode_file_key(file: &pb::FileKey) -> FileKey {
    let high = u128::from(file.file_high);
    let low = u128::from(file.file_low);
    FileKey { volume: VolumeId(file.volume), file: high << 64 | low }
}

fn decode_guid(bytes: &[u8]) -> Result<Guid, MalformedMessage> {
    bytes.try_into().map(Guid).map_err(|_| MalformedMessage("GUID"))
}

/// Encodes a reply.
pub fn encode_reply(reply: PeerReply) -> pb::Answer {
    use pb::answer::Reply;
    let answer = |reply: Reply| pb::Answer { reply: reply.into(), ..pb::Answer::default() };
    match reply {
        PeerReply::Done => answer(Reply::Done),
        PeerReply::ConnectionAlive => answer(Reply::ConnectionAlive),
        PeerReply::NotNow => answer(Reply::NotNow),
        PeerReply::Examined(examined) => pb::Answer { examined, ..answer(Reply::Examined) },
        PeerReply::ClaimGranted { applied_index } => {
            pb::Answer { applied_index, ..answer(Reply::ClaimGranted) }
        }
        PeerReply::FileInUse => answer(Reply::FileInUse),
    }
}

/// Decodes a reply. One that this version does not know promises nothing.
pub fn decode_reply(answer: pb::Answer) -> PeerReply {
    use pb::answer::Reply;
    match answer.reply() {
        Reply::Done => PeerReply::Done,
        Reply::ConnectionAlive => PeerReply::ConnectionAlive,
        Reply::NotNow => PeerReply::NotNow,
        Reply::Examined => PeerReply::Examined(answer.examined),
        Reply::ClaimGranted => PeerReply::ClaimGranted { applied_index: answer.applied_index },
        Reply::FileInUse => PeerReply::FileInUse,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn requests_and_replies_round_trip() {
        let requests = [
            PeerRequest::Barrier {
                file: FileKey { volume: VolumeId(3), file: u128::MAX - 5 },
                index: 9,
            },
            PeerRequest::Release {
                open: OpenRef { open: OpenId(4), generation: 11 },
                session: SessionId(1 << 40),
            },
            PeerRequest::CloseOpen {
                open: OpenRef { open: OpenId(5), generation: 1 },
                session: SessionId(2),
            },
            PeerRequest::EndSession { session: SessionId(7) },
            PeerRequest::AwaitBreakSent {
                client_guid: Guid([1; 16]),
                key: LeaseName::Key(Guid([2; 16])),
                epoch: 65535,
                index: 3,
            },
            PeerRequest::AwaitBreakSent {
                client_guid: Guid([1; 16]),
                key: LeaseName::Oplock(OpenId(6)),
                epoch: 2,
                index: 4,
            },
            PeerRequest::Withdraw,
            PeerRequest::ResumeServing,
            PeerRequest::Retire,
            PeerRequest::RecallDelegation { dir: FileKey { volume: VolumeId(1), file: 1 << 90 } },
            PeerRequest::ClaimFile {
                file: FileKey { volume: VolumeId(1), file: 7 },
                dir: FileKey::default(),
                delegation_index: 9,
            },
            PeerRequest::RecallClaim { file: FileKey { volume: VolumeId(1), file: 7 } },
            PeerRequest::RecallSubtree { top: FileKey { volume: VolumeId(1), file: 8 } },
            PeerRequest::Examine(Bytes::from_static(b"a step")),
            PeerRequest::Handover(SecretBytes(Bytes::from_static(b"keys"))),
        ];
        for question in requests {
            assert_eq!(
                decode_request(encode_request(5, REQUEST_TIMEOUT_DEFAULT, &question)),
                Ok(question)
            );
        }
        let examined = PeerReply::Examined(Bytes::from_static(b"what was seen"));
        for reply in [PeerReply::Done, PeerReply::ConnectionAlive, PeerReply::NotNow, examined] {
            assert_eq!(decode_reply(encode_reply(reply.clone())), reply);
        }
        let long = PeerRequest::Examine(vec![0; EXAMINE_BYTES_MAX + 1].into());
        assert!(decode_request(encode_request(5, REQUEST_TIMEOUT_DEFAULT, &long)).is_err());
    }
}
