//! More opens than one file's queue or one log entry holds. None is refused or lost.

use futures::future::{join, try_join_all};
use holdfast_cluster::state::limits;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, OplockLevel, ShareAccess};
use tokio::time::sleep;

use super::client::{LogonRequest, SETTLE_TIME};
use super::{RuleResult, RuleRun, expect, requests};

/// Each case costs as much as a whole other topic.
pub async fn check(run: &mut RuleRun) -> RuleResult {
    match run.random.u8(..6) {
        0 => check_contenders(run).await,
        1 if run.world.plan.options.delegation.is_some() => check_recall(run).await,
        _ => Ok(()),
    }
}

/// All wait for one oplock, whose client closes the file or lets the break time out.
async fn check_contenders(run: &mut RuleRun) -> RuleResult {
    let count = limits::FILE_WAITS + run.random.usize(1..20);
    let holding_time = SETTLE_TIME * run.pick(&[5, 15]);
    run.begin_case(&("contenders", count, holding_time));
    let share = RuleRun::share_name(false);
    let holder = run.new_client(&share).await?;
    let crowd = run.new_client(&share).await?;
    let name = run.new_name();
    let request = CreateRequest {
        requested_oplock_level: OplockLevel::BATCH,
        ..requests::create(&name, requests::READ_WRITE)
    };
    let held = holder.open(request).await?.file_id;
    let opens = (0..count).map(|_| crowd.open(requests::open(&name, AccessMask::READ_DATA)));
    let release = async {
        sleep(holding_time).await;
        holder.close(held).await
    };
    let (opened, closed) = join(try_join_all(opens), release).await;
    opened.and(closed)
}

/// Another node needs a directory in which one client has very many files open.
async fn check_recall(run: &mut RuleRun) -> RuleResult {
    let count = limits::RECORDED_FILES + run.random.usize(10..50);
    run.begin_case(&("a recall", count));
    let share = RuleRun::share_name(false);
    let holder = run.new_client(&share).await?;
    let logon = LogonRequest {
        node: holder.logon.node % run.world.plan.nodes + 1,
        ..run.logon_request(&share)
    };
    let other = run.log_on(logon).await?;
    let directory = run.new_name();
    holder.open_briefly(requests::create_directory(&directory)).await?;
    let name = |number| format!("{directory}\\{number}");
    for number in 0..count {
        let request = requests::create(&name(number), requests::READ_WRITE);
        holder.open(CreateRequest { share_access: ShareAccess::NONE, ..request }).await?;
    }
    let request = requests::open(&name(run.random.usize(..count)), AccessMask::READ_DATA);
    expect(
        "the refusal of a second open",
        other.refusal(request).await?,
        Some(NtStatus::SHARING_VIOLATION),
    )?;
    let state = run.state_of(other.logon.node).await?;
    expect("the number of opens", state.session_open_count(holder.session.session), count)
}
