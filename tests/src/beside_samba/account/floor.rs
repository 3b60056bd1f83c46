//! The least time that requests can take on this machine, given what they must wait for.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;

use tokio::time::Instant;

use crate::beside_samba::table::median;
use crate::failover::machine::MachineInfo;

const SAMPLES: usize = 200;
/// About the size of a log entry.
const MESSAGE: [u8; 256] = [1; 256];

/// Median durations in microseconds.
pub struct Floor {
    /// Between two threads, through loopback.
    pub round_trip: f64,
    /// Of data that replaces other data, as in the log.
    pub log_sync: f64,
    /// Of a change that takes a commit of the file system's journal.
    pub volume_sync: f64,
}

impl Floor {
    pub fn measure(directory: &Path) -> anyhow::Result<Floor> {
        Ok(Floor {
            round_trip: measure_round_trip()?,
            log_sync: measure_log_sync(&directory.join("floor"))?,
            volume_sync: MachineInfo::measure(directory)?.sync_p50.as_secs_f64() * 1e6,
        })
    }

    /// A commit takes a round trip to a follower, and that follower's sync.
    pub fn microseconds(&self, requests: f64, commits: f64, syncs: f64) -> f64 {
        (requests + commits) * self.round_trip + commits * self.log_sync + syncs * self.volume_sync
    }
}

fn median_microseconds(mut work: impl FnMut(usize) -> io::Result<()>) -> io::Result<f64> {
    let mut times = Vec::new();
    for sample in 0..SAMPLES {
        let started_at = Instant::now();
        work(sample)?;
        times.push(Some(started_at.elapsed().as_secs_f64() * 1e6));
    }
    Ok(median(times.into_iter()).unwrap_or_default())
}

fn measure_round_trip() -> io::Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    std::thread::scope(move |scope| {
        let echo = scope.spawn(move || io::copy(&mut &far, &mut &far));
        let mut reply = MESSAGE;
        let time = median_microseconds(|_| {
            near.write_all(&MESSAGE)?;
            near.read_exact(&mut reply)
        });
        drop(near);
        echo.join().map_err(|_| io::Error::other("the echo has panicked"))?.and(time)
    })
}

fn measure_log_sync(path: &Path) -> io::Result<f64> {
    let mut file = File::create_new(path)?;
    fs::remove_file(path)?;
    file.write_all(&vec![0; SAMPLES * MESSAGE.len()])?;
    file.sync_all()?;
    median_microseconds(|sample| {
        file.write_all_at(&MESSAGE, (sample * MESSAGE.len()) as u64)?;
        file.sync_data()
    })
}
