//! When the lease of a directory must not break ([MS-FSA] 2.1.4.12, [MS-SMB2] 3.3.1.4). The reference model lets it
//! break at any time.

use holdfast_log_sim::RandomChoice;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::types::{AccessMask, Guid, LeaseState, OplockLevel};

use super::file_work::FileWork;
use super::{RuleResult, RuleRun, expect, requests};

const CASES: usize = 12;

/// The client that opens a file in the leased directory, and the parent lease key that it sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileUser {
    /// The holder of the lease, whose open names it as its parent.
    HolderWithParentKey,
    Holder,
    /// Another client, which names a lease of its own that has the same key.
    OtherWithParentKey,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use FileUser::{Holder, HolderWithParentKey, OtherWithParentKey};
    let is_available = run.percent(50);
    let share = RuleRun::share_name(is_available);
    let holder = run.new_client(&share).await?;
    let other = run.new_client(&share).await?;
    for _ in 0..CASES {
        let work = run.pick(&FileWork::ALL);
        let user = run.vary(HolderWithParentKey, 50, &[Holder, OtherWithParentKey]);
        let is_in_subdirectory = run.percent(15);
        run.begin_case(&(work, user, is_in_subdirectory, is_available));
        let directory = run.new_name();
        let subdirectory = format!("{directory}\\d");
        let file = format!("{}\\f", if is_in_subdirectory { &subdirectory } else { &directory });
        other.open_briefly(requests::create_directory(&directory)).await?;
        other.open_briefly(requests::create_directory(&subdirectory)).await?;
        other.open_briefly(requests::create(&file, requests::READ_WRITE)).await?;
        let key = run.new_guid();
        let leased = holder
            .open(with_lease(requests::open(&directory, AccessMask::READ_DATA), key, None))
            .await?;
        expect(
            "the lease",
            leased.contexts.lease.map(|lease| lease.lease_state),
            Some(LeaseState::RH),
        )?;

        let client = if user == OtherWithParentKey { &other } else { &holder };
        let request =
            with_lease(work.open_request(&file), run.new_guid(), (user != Holder).then_some(key));
        let open = client.open(request.clone()).await?;
        let parent_key =
            |lease: LeaseContext| (lease.flags, lease.v2.map(|v2| v2.parent_lease_key));
        expect(
            "the parent's key",
            open.contexts.lease.map(parent_key),
            request.contexts.lease.map(parent_key),
        )?;
        work.finish(client, &file, open.file_id).await?;

        let must_break =
            work.changes_storage() && !is_in_subdirectory && user != HolderWithParentKey;
        expect("that the lease breaks", holder.next_break().await?.is_some(), must_break)?;
        holder.close(leased.file_id).await?;
    }
    Ok(())
}

fn with_lease(mut request: CreateRequest, key: Guid, parent: Option<Guid>) -> CreateRequest {
    request.requested_oplock_level = OplockLevel::LEASE;
    request.contexts.lease = Some(LeaseContext {
        flags: parent.map_or(LeaseFlags::NONE, |_| LeaseFlags::PARENT_LEASE_KEY_SET),
        v2: Some(LeaseV2 { parent_lease_key: parent.unwrap_or_default(), epoch: 0 }),
        ..requests::lease(key, LeaseState::RH, true)
    });
    request
}
