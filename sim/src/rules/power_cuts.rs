//! What survives if everything loses power just after a response (`docs/guarantees.md`).

use std::time::Duration;

use holdfast_log_sim::RandomChoice;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::{FileBasicInformation, FileEndOfFileInformation};
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleReconnectV2};
use holdfast_proto::msg::{CreateRequest, FlushRequest};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileId, Guid,
};
use holdfast_vfs::FileKind;
use tokio::time::sleep;

use super::client::{LogonRequest, RuleClient, SETTLE_TIME};
use super::{RuleResult, RuleRun, expect, requests};

const CASES: usize = 2;
/// Changes that run at once before each cut. Each has a directory of its own, so that no sync of one covers another.
const CHANGES_PER_CUT: usize = 6;
const DOWNTIME: Duration = Duration::from_millis(50);
/// The persistent opens wait for their client through the whole restart.
const HANDLE_TIMEOUT: u32 = 60_000;

/// A change in a directory that has the files `a` and `b`. The last three are also stable on a share that is not
/// continuously available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StorageChange {
    Create { is_persistent: bool },
    CreateDirectory,
    Overwrite,
    Write,
    Resize,
    SetAttributes,
    Rename { replace: bool },
    Link,
    Delete,
    WriteThrough,
    WriteAndFlush,
    WriteAndClose,
}

/// Everything that a client can have changed of one object: its path, kind, attributes and content.
type StoredObject = (String, FileKind, FileAttributes, Option<Vec<u8>>);

/// A change, and the client that makes it.
struct PreparedChange {
    change: StorageChange,
    directory: String,
    create_guid: Guid,
    client: RuleClient,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    for _ in 0..CASES {
        let root = run.new_name();
        run.begin_case(&root);
        let setup = run.new_client(&RuleRun::share_name(true)).await?;
        setup.open_briefly(requests::create_directory(&root)).await?;
        let mut changes = Vec::new();
        for _ in 0..CHANGES_PER_CUT {
            changes.push(PreparedChange::draw(run, &setup, &root).await?);
        }
        let persistent_ids =
            futures::future::try_join_all(changes.iter().map(PreparedChange::perform)).await?;
        let acknowledged = stored_objects(run, &root);
        run.world.power_cut(DOWNTIME);
        run.world.wait_until_all_serve().await;
        for (change, file_id) in changes.iter().zip(persistent_ids) {
            if let Some(file_id) = file_id {
                change.check_reconnect(run, file_id).await?;
            }
        }
        sleep(SETTLE_TIME).await;
        expect("the storage after the power cut", stored_objects(run, &root), acknowledged)?;
    }
    Ok(())
}

fn stored_objects(run: &RuleRun, root: &str) -> Vec<StoredObject> {
    let storage = &run.world.storages[0].control;
    let beneath_root =
        storage.tree().into_iter().filter(|(path, _)| path.components().next() == Some(root));
    let describe = beneath_root.map(|(path, stat)| {
        // Nobody has asked for ARCHIVE.
        let attributes = stat.attributes & (FileAttributes::HIDDEN | FileAttributes::SYSTEM);
        (path.to_string(), stat.kind, attributes, storage.content(stat.key, false))
    });
    describe.collect()
}

impl PreparedChange {
    async fn draw(run: &mut RuleRun, setup: &RuleClient, root: &str) -> RuleResult<PreparedChange> {
        use StorageChange::*;
        let on_available_share = [
            Create { is_persistent: false },
            Create { is_persistent: true },
            CreateDirectory,
            Overwrite,
            Write,
            Resize,
            SetAttributes,
            Rename { replace: false },
            Rename { replace: true },
            Link,
            Delete,
        ];
        let is_available = run.percent(80);
        let change = run.pick(if is_available {
            &on_available_share
        } else {
            &[WriteThrough, WriteAndFlush, WriteAndClose]
        });
        let directory = format!("{root}\\{}", run.new_name());
        run.record_step(&(change, &directory));
        setup.open_briefly(requests::create_directory(&directory)).await?;
        for (name, length) in [("a", 3), ("b", 5)] {
            let file_id = setup
                .open(requests::create(&format!("{directory}\\{name}"), requests::READ_WRITE))
                .await?
                .file_id;
            setup.perform(requests::write(file_id, 0, length)).await?;
            setup.close(file_id).await?;
        }
        let client = run.new_client(&RuleRun::share_name(is_available)).await?;
        Ok(PreparedChange { change, directory, create_guid: run.new_guid(), client })
    }

    fn path(&self, name: &str) -> String {
        format!("{}\\{name}", self.directory)
    }

    fn create_request(&self) -> CreateRequest {
        let existing = requests::open(&self.path("a"), AccessMask::FILE_ALL);
        match self.change {
            StorageChange::Create { is_persistent } => {
                let mut request = requests::create(&self.path("c"), requests::READ_WRITE);
                request.file_attributes = FileAttributes::HIDDEN;
                request.contexts.durable_request_v2 = is_persistent
                    .then(|| requests::durable(self.create_guid, true, HANDLE_TIMEOUT));
                request
            }
            StorageChange::CreateDirectory => CreateRequest {
                file_attributes: FileAttributes::HIDDEN,
                ..requests::create_directory(&self.path("c"))
            },
            StorageChange::Overwrite => CreateRequest {
                create_disposition: CreateDisposition::OVERWRITE,
                file_attributes: FileAttributes::SYSTEM,
                ..existing
            },
            StorageChange::Delete => {
                CreateRequest { create_options: CreateOptions::DELETE_ON_CLOSE, ..existing }
            }
            StorageChange::WriteThrough => {
                CreateRequest { create_options: CreateOptions::WRITE_THROUGH, ..existing }
            }
            _ => existing,
        }
    }

    /// Makes the change. Returns its open if that is persistent.
    async fn perform(&self) -> RuleResult<Option<FileId>> {
        use StorageChange::*;
        let open = self.client.open(self.create_request()).await?;
        let file_id = open.file_id;
        let request = match self.change {
            Create { .. } | CreateDirectory | Overwrite | Delete => None,
            Write | WriteThrough | WriteAndFlush | WriteAndClose => {
                Some(requests::write(file_id, 2, 7))
            }
            Resize => {
                let size = FileEndOfFileInformation { end_of_file: 1 };
                Some(requests::set_info(file_id, FileInformationClass::END_OF_FILE, &size))
            }
            SetAttributes => {
                let basic = FileBasicInformation {
                    attributes: FileAttributes::HIDDEN,
                    ..FileBasicInformation::default()
                };
                Some(requests::set_info(file_id, FileInformationClass::BASIC, &basic))
            }
            Rename { replace } => Some(requests::rename(
                file_id,
                &self.path(if replace { "b" } else { "c" }),
                replace,
            )),
            Link => Some(requests::set_info(
                file_id,
                FileInformationClass::LINK,
                &requests::new_name(&self.path("c"), false),
            )),
        };
        if let Some(request) = request {
            self.client.perform(request).await?;
        }
        match self.change {
            WriteAndFlush => drop(
                self.client.perform(FlushRequest { file_id, ..FlushRequest::default() }).await?,
            ),
            WriteAndClose | Delete => self.client.close(file_id).await?,
            _ => {}
        }
        Ok(open.contexts.durable_v2.map(|_| file_id))
    }

    async fn check_reconnect(&self, run: &mut RuleRun, file_id: FileId) -> RuleResult {
        let logon = LogonRequest { node: run.any_node(), ..self.client.logon.clone() };
        let client = run.log_on(logon).await?;
        let mut request = self.create_request();
        request.contexts.durable_request_v2 = None;
        let flags = DurableHandleFlags::PERSISTENT;
        request.contexts.durable_reconnect_v2 =
            Some(DurableHandleReconnectV2 { file_id, create_guid: self.create_guid, flags });
        client.open_briefly(request).await.map(drop)
    }
}
