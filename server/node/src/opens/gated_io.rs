//! Enters the gate for an operation, and breaks leases first where that is necessary.

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{BrokenLease, Outcome};
use holdfast_cluster::planted::{self, PlantedBug};

use crate::caching::break_wait;
use crate::opens::descriptors;
use crate::opens::descriptors::{InUse, Unreached};
use crate::opens::gate::{GateError, Io};
use crate::request::submit::{Settled, settle};
use crate::request::{Failure, RequestContext};
use crate::session::LocalOpen;

/// Leases that an operation has broken. Their clients have to be notified before the operation is
/// answered.
#[derive(Debug, Default)]
#[must_use = "the clients have to be told before the operation is answered"]
pub struct BrokenLeases {
    by_entry: Vec<(u64, Vec<BrokenLease>)>,
}

impl BrokenLeases {
    /// Waits until every client was notified, or cannot be.
    pub async fn wait_until_breaks_sent(self, ctx: &RequestContext) {
        for (index, leases) in self.by_entry {
            break_wait::wait_until_breaks_sent(&ctx.node, index, &leases).await;
        }
    }
}

/// Lets `io` pass the gate. Leases under which other clients may have cached the data are broken
/// before.
pub async fn begin_io<'a>(
    ctx: &'a RequestContext,
    open: &'a LocalOpen,
    io: &Io,
) -> Result<(InUse<'a>, BrokenLeases), Failure> {
    let mut broken = BrokenLeases::default();
    let mut caught_up = false;
    loop {
        let entered = match broken.by_entry.is_empty() {
            true => descriptors::enter(&ctx.node, open, io).await,
            false => descriptors::enter_after_break(&ctx.node, open, io).await,
        };
        match entered {
            Ok(file) => {
                if !broken.by_entry.is_empty() && !planted::is(PlantedBug::LaterBreaksOverlooked) {
                    // Other clients may have got leases, and lost them, since the last entry.
                    let leases = ctx.node.cluster.state().untold_by(open.file, open.open.open);
                    broken.by_entry.push((ctx.node.cluster.applied(), leases));
                }
                return Ok((file, broken));
            }
            Err(Unreached::Gate(GateError::MustBreak)) => {
                let command = Command::BreakForIo { open: open.open };
                match settle(&ctx.node, &ctx.pending, command).await? {
                    Settled::Refused(refusal) => return Err(refusal.into()),
                    Settled::Decided(Outcome::Broken { index, leases }) => {
                        broken.by_entry.push((index, leases));
                    }
                    // The command had to wait. The leases are broken now.
                    Settled::Decided(_) => {}
                }
            }
            Err(Unreached::Gate(GateError::Locked)) if !caught_up => {
                // A lock conflict counts only once the replica has applied every unlock that was
                // answered.
                ctx.node.cluster.read_index().await?;
                caught_up = true;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
