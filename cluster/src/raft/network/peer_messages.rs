//! Encoding of the requests that nodes send each other.

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::{FileKey, Guid, OpenId, SessionId, VolumeId};

use super::pb;
use super::raft_messages::BadMessage;
use crate::command::{LeaseName, OpenRef};
use crate::peer::{EXAMINE_BYTES_MAX, PeerReply, PeerRequest};

/// How long a request may take if its sender does not say how long it waits.
const WITHIN_DEFAULT: Duration = Duration::from_secs(10);

/// Encodes a request of this incarnation, which waits for the reply for `within`.
pub fn question_to(from_incarnation: u64, within: Duration, request: &PeerRequest) -> pb::Ask {
    use pb::ask::Question;
    let question = match request {
        PeerRequest::Barrier { file, index } => {
            Question::Barrier(pb::Barrier { file: Some(file_to(*file)), index: *index })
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
        PeerRequest::BreakTold { client_guid, key, epoch, index } => {
            Question::BreakTold(pb::BreakTold {
                client_guid: client_guid.0.to_vec().into(),
                key: key.to_bytes().into(),
                epoch: u32::from(*epoch),
                index: *index,
            })
        }
        PeerRequest::Withdraw => Question::Withdraw(pb::Withdraw {}),
        PeerRequest::ServeAgain => Question::ServeAgain(pb::ServeAgain {}),
        PeerRequest::Retire => Question::Retire(pb::Retire {}),
        PeerRequest::GiveBack { dir } => Question::GiveBack(file_to(*dir)),
        PeerRequest::Examine(question) => Question::Examine(question.clone()),
    };
    let within_millis = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
    pb::Ask { from_incarnation, question: Some(question), within_millis, asked_by: 0 }
}

/// How long the requesting node waits for the reply.
pub fn asked_within(ask: &pb::Ask) -> Duration {
    match ask.within_millis {
        0 => WITHIN_DEFAULT,
        millis => Duration::from_millis(millis.into()),
    }
}

/// Decodes a request.
///
/// # Errors
/// This version does not know the request, or a field has the wrong size.
pub fn question_from(ask: pb::Ask) -> Result<PeerRequest, BadMessage> {
    use pb::ask::Question;
    Ok(match ask.question.ok_or(BadMessage("question is missing"))? {
        Question::Barrier(barrier) => {
            let file = barrier.file.ok_or(BadMessage("barrier without a file"))?;
            PeerRequest::Barrier { file: file_from(&file), index: barrier.index }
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
        Question::BreakTold(told) => PeerRequest::BreakTold {
            client_guid: guid(&told.client_guid)?,
            key: LeaseName::from_bytes(&told.key).ok_or(BadMessage("the name of a lease"))?,
            epoch: told.epoch.try_into().map_err(|_| BadMessage("epoch"))?,
            index: told.index,
        },
        Question::Withdraw(_) => PeerRequest::Withdraw,
        Question::ServeAgain(_) => PeerRequest::ServeAgain,
        Question::Retire(_) => PeerRequest::Retire,
        Question::GiveBack(dir) => PeerRequest::GiveBack { dir: file_from(&dir) },
        Question::Examine(question) if question.len() > EXAMINE_BYTES_MAX => {
            return Err(BadMessage("examination"));
        }
        Question::Examine(question) => PeerRequest::Examine(question),
    })
}

fn file_to(file: FileKey) -> pb::FileKey {
    let high = (file.file >> 64) as u64;
    let low = file.file as u64;
    pb::FileKey { volume: file.volume.0, file_high: high, file_low: low }
}

fn file_from(file: &pb::FileKey) -> FileKey {
    let high = u128::from(file.file_high);
    let low = u128::from(file.file_low);
    FileKey { volume: VolumeId(file.volume), file: high << 64 | low }
}

fn guid(bytes: &[u8]) -> Result<Guid, BadMessage> {
    bytes.try_into().map(Guid).map_err(|_| BadMessage("GUID"))
}

/// Encodes a reply.
pub fn reply_to(reply: PeerReply) -> pb::Answer {
    use pb::answer::Reply;
    let (reply, examined) = match reply {
        PeerReply::Done => (Reply::Done, Bytes::new()),
        PeerReply::ConnectionAlive => (Reply::ConnectionAlive, Bytes::new()),
        PeerReply::NotNow => (Reply::NotNow, Bytes::new()),
        PeerReply::Examined(answer) => (Reply::Examined, answer),
    };
    pb::Answer { reply: reply.into(), examined }
}

/// Decodes a reply. One that this version does not know promises nothing.
pub fn reply_from(answer: pb::Answer) -> PeerReply {
    use pb::answer::Reply;
    match answer.reply() {
        Reply::Done => PeerReply::Done,
        Reply::ConnectionAlive => PeerReply::ConnectionAlive,
        Reply::NotNow => PeerReply::NotNow,
        Reply::Examined => PeerReply::Examined(answer.examined),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_replies_round_trip() {
        let questions = [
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
            PeerRequest::BreakTold {
                client_guid: Guid([1; 16]),
                key: LeaseName::Key(Guid([2; 16])),
                epoch: 65535,
                index: 3,
            },
            PeerRequest::BreakTold {
                client_guid: Guid([1; 16]),
                key: LeaseName::Oplock(OpenId(6)),
                epoch: 2,
                index: 4,
            },
            PeerRequest::Withdraw,
            PeerRequest::ServeAgain,
            PeerRequest::Retire,
            PeerRequest::GiveBack { dir: FileKey { volume: VolumeId(1), file: 1 << 90 } },
            PeerRequest::Examine(Bytes::from_static(b"a step")),
        ];
        for question in questions {
            assert_eq!(question_from(question_to(5, WITHIN_DEFAULT, &question)), Ok(question));
        }
        let examined = PeerReply::Examined(Bytes::from_static(b"what was seen"));
        for reply in [PeerReply::Done, PeerReply::ConnectionAlive, PeerReply::NotNow, examined] {
            assert_eq!(reply_from(reply_to(reply.clone())), reply);
        }
        let long = PeerRequest::Examine(vec![0; EXAMINE_BYTES_MAX + 1].into());
        assert!(question_from(question_to(5, WITHIN_DEFAULT, &long)).is_err());
    }
}
