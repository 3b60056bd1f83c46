//! The timetable of a plan with `races`. Time is divided into rounds. Clients send their slow requests when a round begins,
//! and only then do steps stall. The requests that follow therefore run at full speed, and overtake the stalled ones.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_model::history::RACE_HEAD_START;

use crate::event::SimTime;

const ROUND: Duration = Duration::from_millis(300);
/// Stalled steps continue between these times of their round. The rest of it lets clients prepare the next one.
const RESUME_EARLIEST: Duration = Duration::from_millis(130);
const RESUME_LATEST: Duration = Duration::from_millis(160);
/// One step in this many stalls, by round. Low rates reach the late steps of long requests.
const STALL_ONE_IN: [u64; 3] = [3, 6, 12];

/// How long a client waits before it sends a slow request.
pub fn time_until_round(now: SimTime) -> Duration {
    ROUND - offset_in_round(now)
}

/// How long a step of a node stalls. Zero for most steps.
pub fn draw_stall(now: SimTime, random: &mut SimRandom) -> Duration {
    let offset = offset_in_round(now);
    let round = (now.as_nanos() / ROUND.as_nanos()) as usize;
    if offset >= RACE_HEAD_START || random.below(STALL_ONE_IN[round % STALL_ONE_IN.len()]) > 0 {
        return Duration::ZERO;
    }
    let spread = (RESUME_LATEST - RESUME_EARLIEST).as_micros() as u64;
    RESUME_EARLIEST + Duration::from_micros(random.below(spread)) - offset
}

fn offset_in_round(now: SimTime) -> Duration {
    Duration::from_nanos((now.as_nanos() % ROUND.as_nanos()) as u64)
}
