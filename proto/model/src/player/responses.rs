//! SMB responses and break notifications as the model's messages.

use holdfast_client::RawResponse;
use holdfast_proto::NtStatus;
use holdfast_proto::info::Information;
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::info::file::{FileAllInformation, FileStreamInformation};
use holdfast_proto::info::notify::{FileAction, decode_changes};
use holdfast_proto::msg::create::{DurableHandleFlags, LeaseFlags};
use holdfast_proto::msg::oplock_break::LeaseBreakFlags;
use holdfast_proto::msg::{CloseResponse, CreateResponse, OplockBreakResponse, Response};
use holdfast_proto::types::{FileAttributes, FileTime, LeaseState, OplockLevel};
use holdfast_proto::wire::{DecodeError, Reader};

use super::requests::{FIRST_TOUCH, OPLOCK_LEVELS, TICKS_PER_TOUCH, WireCodec, WireHandle};
use crate::event::{
    BreakNotification, CacheGrant, CreateGrant, ListingEntry, ModelFileInfo, ModelResponse,
    ModelValue, ReportedChange,
};
use crate::operation::{
    ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId, ModelDurability,
    ModelFileKind, ModelLeaseId,
};
use crate::path::{ModelPath, NameLetter, parse_name};

/// A message that is wrong in whatever state the server is.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadMessage {
    #[error("a message that cannot be decoded: {0}")]
    Undecodable(#[from] DecodeError),
    #[error("a size of {0} bytes, which is no number of blocks")]
    PartialBlock(u64),
    #[error("a block with bytes of different writes")]
    TornBlock,
    #[error("a write of only {0} bytes")]
    ShortWrite(u32),
    #[error("the name {0:?}, which nobody has created")]
    UnknownName(String),
    #[error("a break or grant that is for no lease or oplock of this client")]
    UnknownLease,
    #[error("{0} for the CLOSE of a compound whose CREATE has succeeded")]
    CompoundLeftOpen(NtStatus),
}

pub(super) fn decode(message: &RawResponse) -> Result<Response, BadMessage> {
    Ok(Response::decode(&message.header, &message.message)?)
}

impl WireCodec {
    /// The model's response to an operation, from the final responses to its requests.
    pub fn decode_response(
        &mut self,
        client: HistoryClientId,
        operation: &ClientOperation,
        responses: &[RawResponse],
    ) -> Result<ModelResponse, BadMessage> {
        if let [create, query, close] = responses
            && create.header.status == NtStatus::SUCCESS
        {
            return match close.header.status {
                NtStatus::SUCCESS => {
                    self.decode_response(client, operation, std::slice::from_ref(query))
                }
                status => Err(BadMessage::CompoundLeftOpen(status)),
            };
        }
        let status = responses[0].header.status;
        if status != NtStatus::SUCCESS {
            return Ok(ModelResponse::Status(status));
        }
        Ok(match (decode(&responses[0])?, operation) {
            (Response::Create(create), _) => {
                let handle = operation.handle().expect("a CREATE has a handle");
                ModelResponse::Opened(self.grant(client, handle, &create)?)
            }
            (
                Response::Close(close),
                ClientOperation::OnHandle(_, HandleOperation::CloseWithSize),
            ) if close != CloseResponse::default() => {
                ModelResponse::Closed(self.size(close.end_of_file))
            }
            (Response::Read(read), _) => ModelResponse::Data(self.blocks(&read.data)?),
            (
                Response::Write(write),
                ClientOperation::OnHandle(_, HandleOperation::Write(range, _)),
            ) if u64::from(write.count) != u64::from(range.length) * self.block_size => {
                return Err(BadMessage::ShortWrite(write.count));
            }
            (
                Response::QueryInfo(info),
                ClientOperation::OnHandle(_, HandleOperation::ListStreams),
            ) => self.streams(&info.output)?,
            (Response::QueryInfo(info), _) => self.file_info(&info.output)?,
            (Response::QueryDirectory(listing), _) => self.listing(&listing.output)?,
            (Response::ChangeNotify(notify), _) => changes(&notify.output)?,
            _ => ModelResponse::SUCCESS,
        })
    }

    pub fn decode_notification(
        &mut self,
        client: HistoryClientId,
        message: &RawResponse,
    ) -> Result<BreakNotification, BadMessage> {
        match decode(message)? {
            Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification)) => {
                let key = self.lease_number(client, notification.lease_key);
                Ok(BreakNotification {
                    lease: ModelLeaseId::Key(client, key.ok_or(BadMessage::UnknownLease)?),
                    from: notification.current_lease_state,
                    to: notification.new_lease_state,
                    epoch: notification.new_epoch,
                    needs_acknowledgement: notification
                        .flags
                        .contains(LeaseBreakFlags::ACK_REQUIRED),
                })
            }
            Response::OplockBreak(OplockBreakResponse::Oplock(notification)) => {
                let to = oplock_state(notification.oplock_level)?;
                // A server may use the id of a closed open again.
                let mut newest_first = self.handles.iter_mut().rev();
                let (id, handle) = newest_first
                    .find(|(_, handle)| {
                        handle.client == client && handle.file_id == notification.file_id
                    })
                    .ok_or(BadMessage::UnknownLease)?;
                let from = std::mem::replace(&mut handle.oplock, to);
                let needs_acknowledgement = from.contains(LeaseState::WRITE);
                Ok(BreakNotification {
                    lease: ModelLeaseId::Oplock(*id),
                    from,
                    to,
                    epoch: 0,
                    needs_acknowledgement,
                })
            }
            _ => Err(BadMessage::UnknownLease),
        }
    }

    fn grant(
        &mut self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        create: &CreateResponse,
    ) -> Result<CreateGrant, BadMessage> {
        let caching = match create.contexts.lease {
            Some(lease) => CacheGrant {
                state: lease.lease_state,
                epoch: ModelValue::Is(lease.v2.map_or(0, |v2| v2.epoch)),
                is_breaking: ModelValue::Is(lease.flags.contains(LeaseFlags::BREAK_IN_PROGRESS)),
            },
            None => CacheGrant { state: oplock_state(create.oplock_level)?, ..CacheGrant::NONE },
        };
        let durability = match create.contexts.durable_v2 {
            Some(durable) if durable.flags.contains(DurableHandleFlags::PERSISTENT) => {
                ModelDurability::Persistent
            }
            Some(_) => ModelDurability::Durable,
            None => ModelDurability::Volatile,
        };
        let file_id = create.file_id;
        let first_file_id = self.handles.get(&handle).map_or(file_id, |known| known.first_file_id);
        self.handles
            .insert(handle, WireHandle { client, file_id, first_file_id, oplock: caching.state });
        Ok(CreateGrant {
            action: ModelValue::Is(create.create_action),
            size: self.size(create.end_of_file),
            caching,
            durability: ModelValue::Is(durability),
        })
    }

    /// A size in blocks. A size in between becomes [`ModelValue::Any`], which matches no size that the model demands.
    fn size(&self, bytes: u64) -> ModelValue<usize> {
        match bytes.is_multiple_of(self.block_size) {
            true => ModelValue::Is((bytes / self.block_size) as usize),
            false => ModelValue::Any,
        }
    }

    fn blocks(&self, data: &[u8]) -> Result<Vec<u8>, BadMessage> {
        if self.size(data.len() as u64) == ModelValue::Any {
            return Err(BadMessage::PartialBlock(data.len() as u64));
        }
        let value = |block: &[u8]| match block.iter().all(|byte| *byte == block[0]) {
            true => Ok(block[0]),
            false => Err(BadMessage::TornBlock),
        };
        data.chunks(self.block_size as usize).map(value).collect()
    }

    fn file_info(&self, output: &[u8]) -> Result<ModelResponse, BadMessage> {
        let all = FileAllInformation::decode(&mut Reader::new(output))?;
        Ok(ModelResponse::Info(ModelFileInfo {
            size: self.size(all.standard.end_of_file),
            links: ModelValue::Is(all.standard.number_of_links),
            delete_pending: ModelValue::Is(all.standard.delete_pending),
            creation_time: touch_value(all.basic.creation_time),
            write_time: touch_value(all.basic.last_write_time),
            attributes: all.basic.attributes & (FileAttributes::READONLY | FileAttributes::HIDDEN),
        }))
    }

    fn streams(&self, output: &[u8]) -> Result<ModelResponse, BadMessage> {
        let mut entries = Vec::new();
        for stream in FileStreamInformation::decode(&mut Reader::new(output))?.0 {
            let name =
                stream.name.trim_start_matches(':').trim_end_matches("$DATA").trim_end_matches(':');
            if !name.is_empty() {
                let kind = ModelFileKind::File;
                entries.push(ListingEntry {
                    name: known_name(name)?,
                    kind,
                    size: self.size(stream.size),
                });
            }
        }
        entries.sort();
        Ok(ModelResponse::Entries(entries))
    }

    fn listing(&self, output: &[u8]) -> Result<ModelResponse, BadMessage> {
        let mut entries = Vec::new();
        for entry in directory_entries(output)? {
            let kind = kind(entry.attributes);
            entries.push(ListingEntry {
                name: known_name(&entry.name)?,
                kind,
                size: self.size(entry.end_of_file),
            });
        }
        entries.sort();
        Ok(ModelResponse::Entries(entries))
    }
}

/// The value of the touch that sets this time. Any other time matches none that the model demands.
fn touch_value(time: FileTime) -> ModelValue<u8> {
    let ticks = time.0.checked_sub(FIRST_TOUCH);
    let value = ticks.and_then(|ticks| u8::try_from(ticks / TICKS_PER_TOUCH).ok());
    value.map_or(ModelValue::Any, ModelValue::Is)
}

/// The entries of a listing, without `.` and `..`.
pub(super) fn directory_entries(output: &[u8]) -> Result<Vec<DirectoryEntry>, DecodeError> {
    let mut entries = decode_listing(DirectoryClass::Plain, output)?;
    entries.retain(|entry| entry.name != "." && entry.name != "..");
    Ok(entries)
}

pub(super) fn kind(attributes: FileAttributes) -> ModelFileKind {
    if attributes.contains(FileAttributes::DIRECTORY) {
        ModelFileKind::Directory
    } else {
        ModelFileKind::File
    }
}

fn known_name(name: &str) -> Result<NameLetter, BadMessage> {
    parse_name(name).map_err(|_| BadMessage::UnknownName(name.to_owned()))
}

fn oplock_state(level: OplockLevel) -> Result<LeaseState, BadMessage> {
    let state = OPLOCK_LEVELS.iter().find(|(known, _)| *known == level);
    state.map(|(_, state)| *state).ok_or(BadMessage::UnknownLease)
}

fn changes(output: &[u8]) -> Result<ModelResponse, BadMessage> {
    // [MS-SMB2] 3.2.5.16: clients treat an empty list like NOTIFY_ENUM_DIR.
    if output.is_empty() {
        return Ok(ModelResponse::Status(NtStatus::NOTIFY_ENUM_DIR));
    }
    let mut changes = Vec::new();
    for change in decode_changes(output)? {
        // A change of metadata through a stream may be reported by the name of that.
        let file = change.name.split_once(':').map_or(change.name.as_str(), |(file, _)| file);
        let names = file.split('\\').map(known_name).collect::<Result<_, _>>()?;
        let path = ModelPath { names, stream: None }.folded();
        changes.push(match change.action {
            FileAction::REMOVED | FileAction::RENAMED_OLD_NAME => ReportedChange::Removed(path),
            FileAction::MODIFIED => ReportedChange::Modified(path),
            _ => ReportedChange::Added(path),
        });
    }
    Ok(ModelResponse::Changes(ModelValue::Is(changes)))
}
