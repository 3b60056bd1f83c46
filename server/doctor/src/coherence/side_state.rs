//! State of one side of an examination: its directory on the volume, and the descriptors that it
//! keeps open between steps. Steps use the same storage port as clients' requests, so that they
//! test what clients rely on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_node::Node;
use holdfast_proto::pb::doctor as pb;
use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::pb::doctor::step::Action;
use holdfast_proto::types::{FileAttributes, FileKey, VolumeId};
use holdfast_vfs::{
    CreateParams, DirEntry, DirRef, EntryRef, FileKind, FileStat, IntentMarker, IoIssuer,
    MountReport, OpenAccess, RenameMode, StorageLock, Vfs, VfsError, VfsFile, VfsResult,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::ExaminationError;

/// Maximum number of descriptors that one side holds.
const OPEN_FILES_MAX: usize = 32;
/// Maximum number of names that one listing returns.
const NAMES_MAX: usize = 512;
/// Maximum number of lookups in one step.
const LOOKUPS_MAX: u32 = 10_000;
/// Time after which a step begins no further lookup. On NFS each lookup goes to the server.
pub const WATCH_DURATION_MAX: Duration = Duration::from_secs(1);
/// Maximum number of sides that a node serves at the same time.
const SIDES_MAX: usize = 64;
/// A side that was not used for this long is dropped when another one enters. Its partner may wait
/// for the storage meanwhile.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// One side of an examination.
#[derive(Debug)]
pub struct SideState {
    volume: Arc<dyn Vfs>,
    issuer: IoIssuer,
    dir: DirRef,
    open_files: Mutex<BTreeMap<String, Arc<dyn VfsFile>>>,
    locks: Mutex<BTreeMap<String, StorageLock>>,
}

/// Name of an examination's directory.
pub fn test_directory_name(run: u64) -> String {
    format!("run-{run:016x}")
}

impl SideState {
    /// Finds the directory of an examination. None if this node does not see it.
    pub async fn find(
        volume: Arc<dyn Vfs>,
        issuer: IoIssuer,
        run: u64,
    ) -> VfsResult<Option<SideState>> {
        let test_root = volume.doctor_directory(issuer).await?;
        let name = test_directory_name(run);
        let found = volume.lookup(issuer, &test_root, &name).await?;
        Ok(found.map(|entry| SideState {
            dir: test_root.child_dir(&name, entry.stat.key),
            volume,
            issuer,
            open_files: Mutex::default(),
            locks: Mutex::default(),
        }))
    }

    /// Carries out a step.
    #[expect(clippy::too_many_lines, reason = "one match over the steps")]
    pub async fn execute(&self, action: &Action) -> VfsResult<pb::Seen> {
        let kind = match action {
            Action::Enter(_) => Kind::Done(pb::Done {}),
            Action::InspectMount(_) => inspect_mount(&*self.volume, self.issuer).await?,
            Action::Leave(_) => {
                self.open_files.lock().clear();
                self.locks.lock().clear();
                Kind::Done(pb::Done {})
            }
            Action::Make(make) => {
                let dir = &self.dir;
                let new = new_file();
                creation_result(
                    self.volume.create_exclusive(self.issuer, dir, &make.name, &new).await,
                )?
            }
            Action::Look(lookup) => match self.lookup(&lookup.name).await? {
                Some(entry) => found(&entry.name, &entry.stat),
                None => Kind::Nothing(pb::Nothing {}),
            },
            Action::List(_) => self.list().await?,
            Action::Hold(hold) => self.open_and_keep(&hold.name).await?,
            Action::Write(write) => {
                let data = Bytes::copy_from_slice(&write.data);
                self.open_files(&write.name)?.write_at(write.offset, data, write.stable).await?;
                Kind::Done(pb::Done {})
            }
            Action::Read(read) => {
                let data =
                    self.open_files(&read.name)?.read_at(read.offset, read.length.min(4096)).await;
                Kind::Data(data?.to_vec())
            }
            Action::Stat(stat) => found(&stat.name, &self.open_files(&stat.name)?.stat().await?),
            Action::Resize(resize) => {
                self.open_files(&resize.name)?.set_len(resize.length).await?;
                Kind::Done(pb::Done {})
            }
            Action::Append(append) => {
                let data = Bytes::copy_from_slice(&append.data);
                match self.open_files(&append.name)?.append_at(append.offset, data, false).await {
                    Ok(_) => Kind::Done(pb::Done {}),
                    Err(VfsError::EndMoved) => Kind::Taken(pb::Taken {}),
                    Err(error) => return Err(error),
                }
            }
            Action::Rename(rename) => self.rename(rename).await?,
            Action::Remove(remove) => {
                let entry = self.lookup(&remove.name).await?.ok_or(VfsError::NotFound)?;
                let target = EntryRef { dir: &self.dir, name: &remove.name, key: entry.stat.key };
                self.volume.remove(self.issuer, target).await?;
                Kind::Done(pb::Done {})
            }
            Action::SetAttribute(set) => {
                let value = Bytes::copy_from_slice(&set.value);
                self.open_files(&set.name)?.set_extended_attribute(&set.attribute, value).await?;
                Kind::Done(pb::Done {})
            }
            Action::Attribute(get) => {
                match self.open_files(&get.name)?.extended_attribute(&get.attribute).await {
                    Ok(value) => Kind::Data(value.to_vec()),
                    Err(VfsError::NoSuchAttribute) => Kind::Nothing(pb::Nothing {}),
                    Err(error) => return Err(error),
                }
            }
            Action::Produce(produce) => self.create_with_marker(produce).await?,
            Action::Mark(mark) => {
                match self.volume.find_marker(self.issuer, &self.dir, &mark.name).await? {
                    Some(marked) => Kind::Data(marked.marker.0.to_be_bytes().to_vec()),
                    None => Kind::Nothing(pb::Nothing {}),
                }
            }
            Action::ClearMark(clear) => {
                let entry = self.lookup(&clear.name).await?.ok_or(VfsError::NotFound)?;
                let file_ref = self.dir.child(&clear.name, entry.stat.key);
                self.volume
                    .clear_marker(self.issuer, &file_ref, decode_marker(&clear.mark)?)
                    .await?;
                Kind::Done(pb::Done {})
            }
            Action::Watch(watch) => self.watch(watch).await?,
            Action::Lock(lock) => self.lock(&lock.name).await?,
            Action::Unlock(unlock) => {
                self.locks.lock().remove(&unlock.name);
                Kind::Done(pb::Done {})
            }
        };
        Ok(pb::Seen { kind: Some(kind) })
    }

    async fn lookup(&self, name: &str) -> VfsResult<Option<DirEntry>> {
        self.volume.lookup(self.issuer, &self.dir, name).await
    }

    fn open_files(&self, name: &str) -> VfsResult<Arc<dyn VfsFile>> {
        self.open_files.lock().get(name).cloned().ok_or(VfsError::NotFound)
    }

    async fn list(&self) -> VfsResult<Kind> {
        let file_ref = self.dir.file_ref();
        let dir = self.volume.open(self.issuer, &file_ref, OpenAccess::METADATA).await?;
        let listing = dir.list(None, NAMES_MAX).await?;
        let names = listing.entries.into_iter().map(|entry| entry.name).collect();
        Ok(Kind::Names(pb::Names { names }))
    }

    async fn open_and_keep(&self, name: &str) -> VfsResult<Kind> {
        if self.open_files.lock().len() >= OPEN_FILES_MAX {
            return Err(VfsError::TooManyOpenFiles);
        }
        let entry = self.lookup(name).await?.ok_or(VfsError::NotFound)?;
        let file_ref = self.dir.child(&entry.name, entry.stat.key);
        let file = self.volume.open(self.issuer, &file_ref, OpenAccess::READ_WRITE).await?;
        let kind = found(name, &file.stat().await?);
        self.open_files.lock().insert(name.to_owned(), file);
        Ok(kind)
    }

    /// Locks a file. An empty name means the examination's directory itself.
    async fn lock(&self, name: &str) -> VfsResult<Kind> {
        if self.locks.lock().len() >= OPEN_FILES_MAX {
            return Err(VfsError::TooManyOpenFiles);
        }
        let object = match name.is_empty() {
            true => self.dir.clone(),
            false => {
                let entry = self.lookup(name).await?.ok_or(VfsError::NotFound)?;
                self.dir.child_dir(&entry.name, entry.stat.key)
            }
        };
        match self.volume.lock(self.issuer, &object).await {
            Ok(lock) => {
                self.locks.lock().insert(name.to_owned(), lock);
                Ok(Kind::Done(pb::Done {}))
            }
            Err(VfsError::Locked) => Ok(Kind::Taken(pb::Taken {})),
            Err(error) => Err(error),
        }
    }

    async fn rename(&self, rename: &pb::Rename) -> VfsResult<Kind> {
        let entry = self.lookup(&rename.name).await?.ok_or(VfsError::NotFound)?;
        let from = EntryRef { dir: &self.dir, name: &rename.name, key: entry.stat.key };
        let target = match rename.replace {
            true => self.lookup(&rename.to).await?,
            false => None,
        };
        let mode = match target {
            Some(target) => RenameMode::Replace(target.stat.key),
            None => RenameMode::NeverReplace,
        };
        match self.volume.rename(self.issuer, from, &self.dir, &rename.to, mode).await {
            Ok(_) => Ok(Kind::Done(pb::Done {})),
            Err(VfsError::AlreadyExists) => Ok(Kind::Taken(pb::Taken {})),
            Err(error) => Err(error),
        }
    }

    async fn create_with_marker(&self, produce: &pb::Marked) -> VfsResult<Kind> {
        let marker = decode_marker(&produce.mark)?;
        let staged = self.volume.stage(self.issuer, marker, &self.dir, &new_file()).await?;
        let placed =
            self.volume.publish_staged(self.issuer, &staged, &self.dir, &produce.name).await;
        if placed.is_err() {
            self.volume.discard_staged(self.issuer, marker).await?;
        }
        creation_result(placed.map(|file| file.key))
    }

    async fn watch(&self, watch: &pb::Watch) -> VfsResult<Kind> {
        let started_at = Instant::now();
        let mut lookups = 0;
        let mut missing = 0;
        while lookups < watch.times.min(LOOKUPS_MAX) && started_at.elapsed() < WATCH_DURATION_MAX {
            missing += u32::from(self.lookup(&watch.name).await?.is_none());
            lookups += 1;
            // Other requests are served by the same thread.
            tokio::task::yield_now().await;
        }
        Ok(Kind::Watched(pb::Watched { looks: lookups, missing }))
    }
}

async fn inspect_mount(volume: &dyn Vfs, issuer: IoIssuer) -> VfsResult<Kind> {
    let MountReport { problems, remedy } = volume.inspect_mount(issuer).await?;
    Ok(Kind::Mount(pb::MountReport { problems, remedy }))
}

fn new_file() -> CreateParams {
    CreateParams::new(FileKind::File, FileAttributes::NONE)
}

fn creation_result(key: VfsResult<FileKey>) -> VfsResult<Kind> {
    match key {
        Ok(key) => Ok(Kind::Found(pb::Found { key: key_bytes(key), ..pb::Found::default() })),
        Err(VfsError::AlreadyExists) => Ok(Kind::Taken(pb::Taken {})),
        Err(error) => Err(error),
    }
}

fn found(name: &str, stat: &FileStat) -> Kind {
    Kind::Found(pb::Found {
        name: name.to_owned(),
        key: key_bytes(stat.key),
        length: stat.len,
        written: stat.times.write.0,
    })
}

fn key_bytes(key: FileKey) -> Vec<u8> {
    key.file.to_be_bytes().to_vec()
}

/// Decodes an intent marker and sets its highest bit, which the markers of real intents never have.
fn decode_marker(bytes: &[u8]) -> VfsResult<IntentMarker> {
    let bytes: [u8; 16] = bytes.try_into().map_err(|_| VfsError::TooLarge)?;
    Ok(IntentMarker(u128::from_be_bytes(bytes) | 1 << 127))
}

/// The sides whose steps a node carries out.
#[derive(Debug, Default)]
pub struct ExaminationSides {
    active: Mutex<BTreeMap<(VolumeId, u64, u32), ActiveSide>>,
}

#[derive(Debug)]
struct ActiveSide {
    state: Arc<SideState>,
    /// Time of the last step, on the boot clock.
    last_used_at: Duration,
}

impl ExaminationSides {
    /// Carries out a step, for another node or for this one.
    ///
    /// # Errors
    /// Why the step failed, in words for an operator.
    pub async fn run_step(
        &self,
        node: &Node,
        step: pb::Step,
    ) -> Result<pb::Seen, ExaminationError> {
        let volume = VolumeId(step.volume);
        let now = node.clock.boot();
        let key = (volume, step.run, step.side);
        let action = step.action.ok_or(ExaminationError::UnknownStep)?;
        let storage = node.volume(volume).ok_or(ExaminationError::UnknownVolume)?;
        let permit = node.gate.enter_for_node(|_| true).await?;
        match &action {
            Action::Enter(_) => {
                let found =
                    SideState::find(storage.for_examination(&permit), node.issuer(), step.run)
                        .await;
                let Some(state) = found? else {
                    return Ok(pb::Seen { kind: Some(Kind::Nothing(pb::Nothing {})) });
                };
                self.insert(key, state, now)?;
                return Ok(pb::Seen { kind: Some(Kind::Done(pb::Done {})) });
            }
            Action::InspectMount(_) => {
                let kind = inspect_mount(storage.with(&permit), node.issuer()).await;
                return Ok(pb::Seen { kind: Some(kind?) });
            }
            Action::Leave(_) => {
                self.active.lock().remove(&key);
                return Ok(pb::Seen { kind: Some(Kind::Done(pb::Done {})) });
            }
            _ => {}
        }
        let state = {
            let mut active = self.active.lock();
            let active = active.get_mut(&key).ok_or(ExaminationError::UnknownExamination)?;
            active.last_used_at = now;
            Arc::clone(&active.state)
        };
        Ok(state.execute(&action).await?)
    }

    fn insert(
        &self,
        key: (VolumeId, u64, u32),
        state: SideState,
        now: Duration,
    ) -> Result<(), ExaminationError> {
        let mut active = self.active.lock();
        active.retain(|_, active| now.saturating_sub(active.last_used_at) < IDLE_TIMEOUT);
        if active.len() >= SIDES_MAX {
            return Err(ExaminationError::TooManyExaminations);
        }
        active.insert(key, ActiveSide { state: Arc::new(state), last_used_at: now });
        Ok(())
    }
}
