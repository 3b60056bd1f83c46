//! One client uses a file through two nodes at the same time, after the faults. What a node has under way for the file,
//! and perhaps decides alone, must go on when the other node comes to it.

use std::time::Duration;

use holdfast_client::{Exchange, NoAnswer};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::types::FileId;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::guid;
use super::line::{Line, SOON, directory_request, file_request, with_lease};
use crate::event::ClientEvent;

/// Longest time for an acknowledgement that a client waits for without sending one.
const PATIENT: Duration = Duration::from_millis(1_500);

/// Pause until a node has asked to decide alone in a new directory.
const UNUSED: Duration = Duration::from_millis(150);

/// What went wrong, unless a connection ended.
type Judged = Result<Result<(), String>, NoAnswer>;

impl Client {
    /// Uses files through this node and another one, and reports what is not as it should be.
    pub(super) async fn use_two_nodes(&mut self) {
        self.at("using two nodes");
        let Some(line) = self.line() else { return };
        let Some(other) = self.line_to_another_node().await else { return };
        let judged = self.meet(&line, &other).await;
        other.connection.close();
        if let Ok(Err(what)) = judged {
            self.tell(ClientEvent::BadAnswer { what });
        }
    }

    async fn line_to_another_node(&mut self) -> Option<Line> {
        let node = self.node() % self.around.plan.nodes + 1;
        if node == self.node() { None } else { self.further_line(node, None).await }
    }

    async fn meet(&mut self, line: &Line, other: &Line) -> Judged {
        let [locked, leased] = ["locked", "leased"].map(|what| format!("{what}-{}", self.id.0));
        let [comes, cancels] = [150, 250].map(|most| Duration::from_millis(self.later.below(most)));
        let name = make_for_one_node(line, &locked).await?;
        let locks = cancel_a_lock(line, other, &name, comes, cancels).await?;
        let limit = Duration::from_millis(self.around.plan.timers.break_ack_millis);
        if locks.is_err() || limit > PATIENT {
            return Ok(locks);
        }
        let comes = limit.mul_f64(self.later.below(80) as f64 / 100.0);
        let name = make_for_one_node(line, &leased).await?;
        let leased = with_lease(file_request(&name), guid(&mut self.later));
        outwait_a_lease(line, other, leased, comes, limit).await
    }
}

/// Makes a file in a directory of its own. Once the log has both, and nobody uses them, a node may decide alone there.
async fn make_for_one_node(line: &Line, dir: &str) -> Result<String, NoAnswer> {
    let name = format!("{dir}\\file");
    for request in [directory_request(dir), file_request(&name)] {
        if let Ok(made) = line.open(request).await? {
            line.close(made).await?;
        }
    }
    sleep(UNUSED).await;
    Ok(name)
}

/// Cancels a LOCK that waits for another one. Meanwhile the other node opens the file, and may lock it once it is free.
async fn cancel_a_lock(
    line: &Line,
    other: &Line,
    name: &str,
    comes: Duration,
    cancels: Duration,
) -> Judged {
    let (Ok(first), Ok(second)) =
        (line.open(file_request(name)).await?, line.open(file_request(name)).await?)
    else {
        return Ok(Err(format!("{name} is refused to a client that has it alone")));
    };
    let visit = async {
        sleep(comes).await;
        other.open(file_request(name)).await
    };
    let held = line.lock(first, LockFlags::EXCLUSIVE_LOCK, SOON).await?;
    let (cancelled, visitor) =
        tokio::join!(line.lock(second, LockFlags::EXCLUSIVE_LOCK, cancels), visit);
    let Ok(visitor) = visitor? else {
        return Ok(Err(format!("{name} is refused to a second node")));
    };
    let released = line.lock(first, LockFlags::UNLOCK, SOON).await?;
    let at_once = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
    let taken = other.lock(visitor, at_once, SOON).await?;
    line.close(first).await?;
    line.close(second).await?;
    other.close(visitor).await?;
    let answers = [held, cancelled?, released, taken];
    let right = [NtStatus::SUCCESS, NtStatus::CANCELLED, NtStatus::SUCCESS, NtStatus::SUCCESS];
    let told = answers.map(|status| status.to_string()).join(", ");
    Ok(match answers == right {
        true => Ok(()),
        false => Err(format!("LOCK, one with a CANCEL, UNLOCK, and LOCK elsewhere give {told}")),
    })
}

/// Opens a file through both nodes whose lease is never given back. They get it when the time for that is over, and not
/// before.
async fn outwait_a_lease(
    line: &Line,
    other: &Line,
    leased: CreateRequest,
    comes: Duration,
    limit: Duration,
) -> Judged {
    let name = leased.name.clone();
    let Ok(holder) = line.open(leased).await? else {
        return Ok(Err(format!("{name} is refused to a client that has it alone")));
    };
    let begun = Instant::now();
    let visit = async {
        sleep(comes).await;
        open_in_time(other, &name).await.map(|opened| (opened, begun.elapsed()))
    };
    let (here, there) = tokio::join!(open_in_time(line, &name), visit);
    let here = here?;
    let (there, waited) = there?;
    line.close(holder).await?;
    if let Some(open) = here {
        line.close(open).await?;
    }
    if let Some(open) = there {
        other.close(open).await?;
    }
    Ok(match here.is_some() && there.is_some() {
        false => Err(format!("{name} is refused although the time for its lease break is over")),
        // The clocks of nodes differ by less than a hundredth.
        true if waited < limit.mul_f64(0.98) => {
            Err(format!("a lease of {name} ended {waited:?} after it was to be given back"))
        }
        true => Ok(()),
    })
}

/// Opens a file, again and again if something else has it for now.
async fn open_in_time(line: &Line, name: &str) -> Result<Option<FileId>, NoAnswer> {
    let begun = Instant::now();
    loop {
        match line.open(file_request(name)).await? {
            Ok(open) => return Ok(Some(open)),
            Err(status) if status.is_not_now() && begun.elapsed() < SOON => {}
            Err(_) => return Ok(None),
        }
    }
}
