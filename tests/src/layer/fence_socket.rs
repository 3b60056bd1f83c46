//! A Unix socket at which the layer receives fence commands, and the fence command itself.

use std::env;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{anyhow, ensure};
use clap::Args;
use parking_lot::Mutex;

use super::storage::MountState;

/// The layer's response once a process is cut off.
const DONE: &str = "done";

/// Listens for fence commands.
pub struct FenceSocket {
    path: PathBuf,
    is_closed: Arc<AtomicBool>,
}

impl FenceSocket {
    pub fn listen(path: &Path, state: Arc<Mutex<MountState>>) -> anyhow::Result<FenceSocket> {
        let with_path = |error: std::io::Error| anyhow!("{}: {error}", path.display());
        let listener = UnixListener::bind(path).map_err(with_path)?;
        let is_closed = Arc::<AtomicBool>::default();
        let socket = FenceSocket { path: path.to_owned(), is_closed: is_closed.clone() };
        let serving = thread::Builder::new().name("layer-switch".to_owned());
        let serve = move || {
            for connection in listener.incoming() {
                if is_closed.load(Ordering::SeqCst) {
                    return;
                }
                let handled = connection.and_then(|connection| handle_request(connection, &state));
                if let Err(error) = handled {
                    eprintln!("a fence command is not answered: {error}");
                }
            }
        };
        serving.spawn(serve).map_err(with_path)?;
        Ok(socket)
    }

    /// Stops accepting fence commands.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // Wakes the thread that listens. An error means that it has ended.
        let _ = UnixStream::connect(&self.path);
    }
}

fn handle_request(mut connection: UnixStream, state: &Mutex<MountState>) -> std::io::Result<()> {
    let mut line = String::new();
    BufReader::new(&connection).take(256).read_line(&mut line)?;
    let result = match parse_request(&line) {
        Some((node, pid, incarnation)) => state.lock().cut_off(node, pid, incarnation),
        None => Err(anyhow!("\"{}\" names no process of a node", line.trim_end())),
    };
    match result {
        Ok(_) => connection.write_all(DONE.as_bytes()),
        Err(reason) => connection.write_all(reason.to_string().as_bytes()),
    }
}

fn parse_request(line: &str) -> Option<(u64, u32, u64)> {
    let mut words = line.split_whitespace();
    let node = words.next()?.parse().ok()?;
    let pid = words.next()?.parse().ok()?;
    Some((node, pid, words.next()?.parse().ok()?))
}

/// The command line of `cut-off`. The process to cut off is named in the environment.
#[derive(Args)]
pub struct CutOffArguments {
    /// Where the layer listens
    #[arg(value_name = "SOCKET")]
    socket: PathBuf,
}

/// The fence command: cuts off the process that the environment names. Succeeds only once that is done.
pub fn cut_off(arguments: &CutOffArguments) -> ExitCode {
    match try_to_cut_off(&arguments.socket) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

fn try_to_cut_off(socket: &Path) -> anyhow::Result<()> {
    let variable = |name: &str| env::var(name).map_err(|_| anyhow!("{name} is not set"));
    let node = variable("HOLDFAST_NODE")?;
    let pid = variable("HOLDFAST_PID")?;
    let incarnation = variable("HOLDFAST_INCARNATION")?;
    let with_path = |error: std::io::Error| anyhow!("{}: {error}", socket.display());
    let mut stream = UnixStream::connect(socket).map_err(with_path)?;
    stream.write_all(format!("{node} {pid} {incarnation}\n").as_bytes()).map_err(with_path)?;
    stream.shutdown(Shutdown::Write).map_err(with_path)?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).map_err(with_path)?;
    ensure!(reply == DONE, "{reply}");
    Ok(())
}
