//! From an open to its file: passes the gate, and opens the file wherever it is now.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::Place;
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_vfs::{FileStat, Issuer, OpenAccess, VfsError, VfsFile};

use super::Lent;
use crate::limits;
use crate::opens::gate::{Gate, GateError, Io, Permit};
use crate::request::Failure;
use crate::session::LocalOpen;
use crate::{Node, places};

/// How often a file is looked up that is not at its place, before it counts as gone. It may have
/// been moved and moved back during the first lookup.
const LOOKUPS_BEFORE_GONE: u32 = 2;

/// Why an operation could not use its file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unreached {
    Gate(GateError),
    Storage(VfsError),
    /// The cluster could not say where the file is.
    Failed(Failure),
}

impl Unreached {
    /// True if the name denotes another file, or none.
    pub fn is_gone(&self) -> bool {
        matches!(self, Unreached::Storage(VfsError::Replaced { .. } | VfsError::NotFound))
    }
}

impl From<GateError> for Unreached {
    fn from(error: GateError) -> Unreached {
        Unreached::Gate(error)
    }
}

impl From<VfsError> for Unreached {
    fn from(error: VfsError) -> Unreached {
        Unreached::Storage(error)
    }
}

impl From<Unreached> for Failure {
    fn from(unreached: Unreached) -> Failure {
        match unreached {
            Unreached::Gate(error) => error.into(),
            Unreached::Storage(error) => error.into(),
            Unreached::Failed(failure) => failure,
        }
    }
}

/// An open's descriptor, in use by an operation that has passed the gate.
#[must_use = "what came of the operation is told only after it has left"]
pub struct InUse<'a> {
    gate: &'a Gate,
    file: Arc<dyn VfsFile>,
    lent: Lent<'a>,
    permit: Permit,
}

impl Deref for InUse<'_> {
    type Target = dyn VfsFile;

    fn deref(&self) -> &Self::Target {
        &*self.file
    }
}

impl InUse<'_> {
    /// Ends the use of the descriptor, then leaves the gate as [`Gate::leave`] does. Operations
    /// that need a descriptor do not wait for the latter.
    pub async fn leave(self) -> Result<(), GateError> {
        let InUse { gate, file, lent, permit } = self;
        drop((file, lent));
        gate.leave(permit).await
    }
}

/// Passes the gate as [`Gate::enter`] does, and takes the open's descriptor.
pub async fn enter<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &Io,
) -> Result<InUse<'a>, Unreached> {
    pass(node, open, io, false).await
}

/// Passes the gate as [`Gate::enter_after_break`] does, and takes the open's descriptor.
pub async fn enter_after_break<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &Io,
) -> Result<InUse<'a>, Unreached> {
    pass(node, open, io, true).await
}

/// Like [`enter`], for an operation that uses another descriptor already and so must not wait. None
/// if it would have to wait.
pub fn enter_beside<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &Io,
) -> Result<Option<InUse<'a>>, GateError> {
    let Some(lent) = open.descriptor.lend_open() else { return Ok(None) };
    let gate = &node.gate;
    let Some(permit) = gate.enter_beside(open.open, open.file, io)? else { return Ok(None) };
    let Some(file) = lent.opened.as_ref().map(|opened| Arc::clone(&opened.file)) else {
        return Ok(None);
    };
    Ok(Some(InUse { gate, file, lent, permit }))
}

/// Uses `file`, which is open for reading and writing, as the descriptor of a new open. If the open needs less access, or
/// there is no room, the file is closed, and opened again when it is needed.
pub fn keep(open: &LocalOpen, file: Arc<dyn VfsFile>) {
    if open.descriptor_access() == OpenAccess::READ_WRITE
        && let Some(mut lent) = open.descriptor.begin()
        && lent.opened.is_none()
    {
        open.descriptor.fill(&mut lent, file);
    }
}

async fn pass<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &Io,
    told: bool,
) -> Result<InUse<'a>, Unreached> {
    let gate = &node.gate;
    let mut trail = Trail::begin(node, open);
    let enter = async || match told {
        true => gate.enter_after_break(open.open, open.file, io).await,
        false => gate.enter(open.open, open.file, io).await,
    };
    loop {
        let mut lent = open.descriptor.lend(gate).await?;
        let permit = enter().await?;
        if let Some(opened) = &lent.opened {
            return Ok(InUse { gate, file: Arc::clone(&opened.file), lent, permit });
        }
        let place = trail.place()?;
        let volume = node.volume(open.file.volume).ok_or(VfsError::NotSupported)?;
        let issuer = issuer(node, open);
        match volume.open(issuer, &place, open.descriptor_access()).await {
            Ok(file) => {
                open.descriptor.fill(&mut lent, Arc::clone(&file));
                if planted::is(PlantedBug::GateNotAskedAfterOpening) {
                    return Ok(InUse { gate, file, lent, permit });
                }
                // Opening the file has taken time, so the gate has to check again.
                drop(permit);
                let permit = enter().await?;
                return Ok(InUse { gate, file, lent, permit });
            }
            Err(error) => {
                drop(lent);
                gate.leave(permit).await?;
                if error == VfsError::TooManyOpenFiles {
                    node.descriptors.run_out();
                }
                trail.follow(error).await?;
            }
        }
    }
}

/// Reads the metadata of the open's file. No descriptor is opened for that.
pub async fn look(node: &Node, open: &LocalOpen) -> Result<FileStat, Unreached> {
    if let Some(entry) = &open.entry {
        let permit = node.gate.enter(open.open, open.file, &Io::Other).await?;
        node.gate.leave(permit).await?;
        return Ok(entry.stat);
    }
    if open.descriptor.is_open() {
        let file = enter(node, open, &Io::Other).await?;
        let stat = file.stat().await;
        file.leave().await?;
        return Ok(stat?);
    }
    let mut trail = Trail::begin(node, open);
    loop {
        let permit = node.gate.enter(open.open, open.file, &Io::Other).await?;
        let place = trail.place()?;
        let volume = node.volume(open.file.volume).ok_or(VfsError::NotSupported)?;
        let issuer = issuer(node, open);
        let stat = volume.stat(issuer, &place).await;
        node.gate.leave(permit).await?;
        match stat {
            Ok(stat) => return Ok(stat),
            Err(error) => trail.follow(error).await?,
        }
    }
}

/// The tag of an open's storage operations. Those of a transient open are lookups of the node.
fn issuer(node: &Node, open: &LocalOpen) -> Issuer {
    match open.open.is_transient() {
        true => node.issuer(),
        false => node.issuer().for_open(open.open.open, open.open.generation),
    }
}

/// The search for a file that may be renamed meanwhile.
struct Trail<'a> {
    node: &'a Node,
    open: &'a LocalOpen,
    begun: Duration,
    /// The place that was tried last, and how often.
    tried: Option<Place>,
    looks: u32,
}

impl<'a> Trail<'a> {
    fn begin(node: &'a Node, open: &'a LocalOpen) -> Trail<'a> {
        Trail { node, open, begun: node.clock.boot(), tried: None, looks: 0 }
    }

    /// The place of the file in this node's replica. The file of a transient open is only sought where it was found.
    fn place(&mut self) -> Result<holdfast_vfs::FileRef, Unreached> {
        if self.open.open.is_transient() {
            return Ok(places::of_file(&self.open.state.lock().place, self.open.file)?);
        }
        let state = self.node.cluster.state();
        let found = state.open_at(self.open.open).ok_or(GateError::Closed)?;
        if self.tried.as_ref() != Some(&found.place) {
            self.tried = Some(found.place.clone());
            self.looks = 0;
        }
        self.looks += 1;
        Ok(places::of_file(&found.place, self.open.file)?)
    }

    /// Returns once another lookup is worthwhile. Otherwise returns the error, which is final.
    async fn follow(&mut self, error: VfsError) -> Result<(), Unreached> {
        let error = Unreached::Storage(error);
        if !error.is_gone() || self.open.open.is_transient() {
            return Err(error);
        }
        self.node.cluster.read_index().await.map_err(|why| Unreached::Failed(why.into()))?;
        let state = self.node.cluster.state();
        let place = state.open_at(self.open.open).map(|open| &open.place);
        let is_moving = state.file(self.open.file).is_some_and(|file| file.duty().is_some())
            || place.is_some_and(|place| state.moving_directory_above(place).is_some());
        let has_moved = place.is_some_and(|place| Some(place) != self.tried.as_ref());
        drop(state);
        if has_moved {
            return Ok(());
        }
        if !is_moving {
            return if self.looks < LOOKUPS_BEFORE_GONE { Ok(()) } else { Err(error) };
        }
        if self.node.clock.boot().saturating_sub(self.begun) >= limits::NOT_READY_HOLD {
            return Err(Unreached::Failed(Failure::NotReady));
        }
        self.looks = 0;
        tokio::time::sleep(limits::PEER_ASK_AGAIN).await;
        Ok(())
    }
}
