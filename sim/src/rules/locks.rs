//! Byte-range locks by the byte: several ranges in one request, empty ranges, the end of the address space, invalid
//! flags and the limit of a file ([MS-SMB2] 3.3.5.14, [MS-FSA] 2.1.4.10).

use std::collections::BTreeMap;

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::{CreateRequest, LockRequest, ReadRequest};
use holdfast_proto::types::{AccessMask, FileId};

use super::client::RuleClient;
use super::{ExpectedRefusals, RuleResult, RuleRun, expect, requests};

const FILES: usize = 3;
const STEPS_PER_FILE: usize = 40;
const FILE_BYTES: u64 = 12;
/// The limits of `docs/limits.md`.
const REQUEST_LOCKS_MAX: u64 = 256;
const FILE_LOCKS_MAX: u64 = 16_384;
/// One run in this many fills a file with locks.
const FILL_ONE_IN: u8 = 8;

const SHARED: LockFlags = LockFlags::SHARED_LOCK.union(LockFlags::FAIL_IMMEDIATELY);
const EXCLUSIVE: LockFlags = LockFlags::EXCLUSIVE_LOCK.union(LockFlags::FAIL_IMMEDIATELY);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct HeldLock {
    owner: usize,
    offset: u64,
    length: u64,
    is_exclusive: bool,
}

impl HeldLock {
    /// The first and the last byte. An empty range ends before its offset, and the one at 0 overlaps nothing.
    fn bounds(self) -> Option<(u128, u128)> {
        let end = u128::from(self.offset) + u128::from(self.length);
        Some((self.offset.into(), end.checked_sub(1)?))
    }

    fn overlaps(self, other: HeldLock) -> bool {
        let bounds = self.bounds().zip(other.bounds());
        bounds.is_some_and(|(own, other)| own.0 <= other.1 && own.1 >= other.0)
    }

    fn is_addressable(self) -> bool {
        self.length == 0 || self.offset.checked_add(self.length - 1).is_some()
    }
}

/// The locks of one file, and the Open.LockSequenceArray of each owner.
#[derive(Default)]
struct LockTable {
    locks: Vec<HeldLock>,
    sequences: BTreeMap<(usize, u32), u8>,
}

impl LockTable {
    fn conflicts(&self, access: HeldLock, is_lock: bool) -> bool {
        self.locks.iter().filter(|lock| lock.overlaps(access)).any(|lock| match lock.is_exclusive {
            true => lock.owner != access.owner || access.is_exclusive && is_lock,
            false => access.is_exclusive,
        })
    }

    /// Carries out a LOCK of a durable open.
    fn apply(&mut self, owner: usize, request: &LockRequest) -> ExpectedRefusals<NtStatus> {
        let index = Some(request.lock_sequence_index).filter(|index| (1..=64).contains(index));
        let key = index.map(|index| (owner, index));
        let number = request.lock_sequence_number;
        let mut refusals = ExpectedRefusals::new();
        if key.is_some_and(|key| self.sequences.get(&key) == Some(&number)) {
            return refusals;
        }
        match request.locks[0].flags == LockFlags::UNLOCK {
            true => refusals.0.extend(self.unlock(owner, &request.locks).err()),
            false => refusals = self.lock(owner, &request.locks),
        }
        if let Some(key) = key {
            self.sequences.remove(&key);
            self.sequences.extend(refusals.is_empty().then_some((key, number)));
        }
        refusals
    }

    /// Takes all ranges, or none.
    fn lock(&mut self, owner: usize, elements: &[LockElement]) -> ExpectedRefusals<NtStatus> {
        let held_before = self.locks.len();
        let mut refusals = ExpectedRefusals::new();
        for element in elements {
            let lock = range_of(owner, element);
            refusals
                .add_if(![SHARED, EXCLUSIVE].contains(&element.flags), NtStatus::INVALID_PARAMETER);
            refusals.add_if(!lock.is_addressable(), NtStatus::INVALID_LOCK_RANGE);
            refusals.add_if(self.conflicts(lock, true), NtStatus::LOCK_NOT_GRANTED);
            self.locks.push(lock);
        }
        if !refusals.is_empty() {
            self.locks.truncate(held_before);
        }
        refusals
    }

    /// Releases range after range, up to the first one that fails. An exclusive lock goes before a shared one.
    fn unlock(&mut self, owner: usize, elements: &[LockElement]) -> Result<(), NtStatus> {
        for element in elements {
            if element.flags != LockFlags::UNLOCK {
                return Err(NtStatus::INVALID_PARAMETER);
            }
            let position = [true, false].into_iter().find_map(|is_exclusive| {
                let wanted = HeldLock { is_exclusive, ..range_of(owner, element) };
                self.locks.iter().position(|lock| *lock == wanted)
            });
            self.locks.remove(position.ok_or(NtStatus::RANGE_NOT_LOCKED)?);
        }
        Ok(())
    }
}

fn range_of(owner: usize, element: &LockElement) -> HeldLock {
    let is_exclusive = element.flags.contains(LockFlags::EXCLUSIVE_LOCK);
    HeldLock { owner, offset: element.offset, length: element.length, is_exclusive }
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let share = RuleRun::share_name(true);
    let clients = [run.new_client(&share).await?, run.new_client(&share).await?];
    for _ in 0..FILES {
        check_file(run, &clients).await?;
    }
    check_unlockable_opens(run, &clients[0]).await?;
    if run.random.u8(..FILL_ONE_IN) == 0 {
        check_limits(run, &clients[0]).await?;
    }
    Ok(())
}

async fn check_file(run: &mut RuleRun, clients: &[RuleClient; 2]) -> RuleResult {
    let name = run.new_name();
    run.begin_case(&name);
    clients[0].open_briefly(requests::create(&name, requests::READ_WRITE)).await?;
    let mut file_ids = Vec::new();
    for client in clients {
        let mut request = requests::open(&name, requests::READ_WRITE);
        request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), true, 0));
        file_ids.push(client.open(request).await?.file_id);
    }
    clients[0].perform(requests::write(file_ids[0], 0, FILE_BYTES as usize + 4)).await?;
    let mut table = LockTable::default();
    for _ in 0..STEPS_PER_FILE {
        let owner = run.random.usize(..2);
        let file_id = file_ids[owner];
        if run.percent(30) {
            check_access(run, &clients[owner], file_id, &table, owner).await?;
            continue;
        }
        let request = draw_request(run, file_id, &table, owner);
        run.record_step(&(owner, &request));
        let refusals = table.apply(owner, &request);
        refusals.check("the LOCK", clients[owner].refusal(request).await?)?;
    }
    for (client, file_id) in clients.iter().zip(file_ids) {
        client.close(file_id).await?;
    }
    Ok(())
}

/// Reads or writes some bytes of the file.
async fn check_access(
    run: &mut RuleRun,
    client: &RuleClient,
    file_id: FileId,
    table: &LockTable,
    owner: usize,
) -> RuleResult {
    let offset = run.random.u64(..FILE_BYTES);
    let length = run.random.u64(1..4);
    let access = HeldLock { owner, offset, length, is_exclusive: run.percent(50) };
    run.record_step(&("access", access));
    let request = match access.is_exclusive {
        true => requests::write(file_id, offset, length as usize),
        false => {
            ReadRequest { file_id, offset, length: length as u32, ..ReadRequest::default() }.into()
        }
    };
    let conflict = table.conflicts(access, false).then_some(NtStatus::FILE_LOCK_CONFLICT);
    expect("the refusal of a read or write", client.refusal(request).await?, conflict)
}

fn draw_request(
    run: &mut RuleRun,
    file_id: FileId,
    table: &LockTable,
    owner: usize,
) -> LockRequest {
    let own_locks: Vec<_> = table.locks.iter().filter(|lock| lock.owner == owner).collect();
    let unlocks = !own_locks.is_empty() && run.percent(40);
    let mut locks = Vec::new();
    for _ in 0..run.pick(&[1, 1, 2, 3]) {
        let usual = (run.random.u64(..FILE_BYTES), run.random.u64(..4));
        let far =
            [(u64::MAX, 1), (u64::MAX, 0), (u64::MAX - 1, 2), (FILE_BYTES, u64::MAX - FILE_BYTES)];
        let (offset, length) = run.vary(usual, 10, &far);
        let mut element = LockElement { offset, length, flags: run.pick(&[SHARED, EXCLUSIVE]) };
        if unlocks {
            let lock = *run.pick(&own_locks);
            let held =
                LockElement { offset: lock.offset, length: lock.length, flags: LockFlags::UNLOCK };
            element = run.vary(held, 10, &[LockElement { flags: LockFlags::UNLOCK, ..element }]);
        }
        locks.push(element);
    }
    if run.percent(12) {
        let invalid_flags =
            [LockFlags::FAIL_IMMEDIATELY, SHARED | EXCLUSIVE, LockFlags::SHARED_LOCK];
        let flags = run.pick(&invalid_flags);
        let overflowing = LockElement { offset: u64::MAX, length: 2, flags: SHARED };
        locks.push(run.vary(LockElement { offset: 0, length: 1, flags }, 30, &[overflowing]));
        // The specification does not say whether an invalid request counts as a replay.
        return LockRequest { file_id, locks, ..LockRequest::default() };
    }
    let lock_sequence_index = run.vary(0, 40, &[1, 2, 64, 65]);
    let lock_sequence_number = run.pick(&[0, 1, 15]);
    LockRequest { file_id, locks, lock_sequence_index, lock_sequence_number }
}

/// [MS-FSA] 2.1.5.8: only opens for the data of a file lock it.
async fn check_unlockable_opens(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    let desired_access = AccessMask::READ_DATA;
    let directory = CreateRequest { desired_access, ..requests::create_directory(&run.new_name()) };
    let opens = [
        (directory, Some(NtStatus::INVALID_DEVICE_REQUEST)),
        (requests::create(&run.new_name(), AccessMask::DELETE), Some(NtStatus::ACCESS_DENIED)),
        (requests::create(&run.new_name(), AccessMask::READ_DATA), None),
        (requests::create(&run.new_name(), AccessMask::WRITE_DATA), None),
    ];
    for (request, refusal) in opens {
        run.begin_case(&request);
        let file_id = client.open(request).await?.file_id;
        expect(
            "the refusal of a LOCK",
            client.refusal(requests::lock(file_id, 0)).await?,
            refusal,
        )?;
        client.close(file_id).await?;
    }
    Ok(())
}

async fn check_limits(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"a file is filled with locks");
    let file_id =
        client.open(requests::create(&run.new_name(), requests::READ_WRITE)).await?.file_id;
    let batch = |first: u64, count: u64| {
        let locks =
            (first..first + count).map(|offset| LockElement { offset, length: 1, flags: SHARED });
        LockRequest { file_id, locks: locks.collect(), ..LockRequest::default() }
    };
    let refusal = client.refusal(batch(0, REQUEST_LOCKS_MAX + 1)).await?;
    expect("the refusal of too many ranges", refusal, Some(NtStatus::INVALID_PARAMETER))?;
    for first in (0..FILE_LOCKS_MAX).step_by(REQUEST_LOCKS_MAX as usize) {
        client.perform(batch(first, REQUEST_LOCKS_MAX)).await?;
    }
    let refusal = client.refusal(batch(FILE_LOCKS_MAX, 1)).await?;
    expect("the refusal of one lock too many", refusal, Some(NtStatus::INSUFFICIENT_RESOURCES))?;
    client.close(file_id).await
}
