//! A request on a slow node is answered although another client changes its name without pause.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateDisposition};

use super::client::{LogonRequest, RuleClient};
use super::{RuleResult, RuleRun, expect, requests};

/// Each step of the slow node takes up to this long, which is enough for several saves of the other client.
const SLOW_STEP: Duration = Duration::from_millis(120);
/// Far more saves than fit into three attempts of the slow request.
const SAVES_MAX: usize = 150;

/// What the client of the slow node does with the contended name.
#[derive(Clone, Copy, Debug)]
enum SlowRequest {
    Open,
    Overwrite,
    Replace,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let request = run.pick(&[SlowRequest::Open, SlowRequest::Overwrite, SlowRequest::Replace]);
    let share = RuleRun::share_name(run.percent(50));
    run.begin_case(&(request, &share));
    let saver = run.new_client(&share).await?;
    let logon = LogonRequest {
        node: saver.logon.node % run.world.plan.nodes + 1,
        ..run.logon_request(&share)
    };
    let slow = run.log_on(logon).await?;
    let name = run.new_name();
    save(&saver, &name, "first").await?;

    run.world.slow_down(slow.logon.node, 1, SLOW_STEP, run.world.plan.recovery_timeout);
    let is_answered = AtomicBool::new(false);
    let slow_request = async {
        let result = send(&slow, request, &name).await;
        is_answered.store(true, Ordering::Relaxed);
        result
    };
    let saves = async {
        for number in 0..SAVES_MAX {
            if is_answered.load(Ordering::Relaxed) {
                return Ok(());
            }
            save(&saver, &name, &number.to_string()).await?;
        }
        expect("that the slow request is answered", false, true)
    };
    let (answered, saved) = join(slow_request, saves).await;
    answered.and(saved)
}

async fn send(client: &RuleClient, request: SlowRequest, name: &str) -> RuleResult {
    let create_disposition = match request {
        SlowRequest::Open => CreateDisposition::OPEN,
        SlowRequest::Overwrite => CreateDisposition::OVERWRITE_IF,
        SlowRequest::Replace => return save(client, name, "slow").await,
    };
    client
        .open_briefly(CreateRequest {
            create_disposition,
            ..requests::open(name, requests::READ_WRITE)
        })
        .await
        .map(drop)
}

/// Replaces the file as Linux programs do.
async fn save(client: &RuleClient, name: &str, suffix: &str) -> RuleResult {
    let file_id = client
        .open(requests::create(&format!("{name}.{suffix}"), AccessMask::DELETE))
        .await?
        .file_id;
    client.perform(requests::rename(file_id, name, true)).await?;
    client.close(file_id).await
}
