//! `--mount`: runs a command on a mount of the Linux kernel's client.
//!
//! Each run gets a new mount in a namespace of its own. So no cache survives a run, and no mount survives its processes.

mod client_kernel;
mod listener;

use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use std::{env, fs};

use anyhow::{anyhow, bail};
use holdfast_system::program::SEARCH_PATH;
use holdfast_system::shell::shell_quote;
use tempfile::TempDir;
use tokio::net::UnixDatagram;
use tokio::time::{sleep, timeout};

use self::client_kernel::ClientKernel;
use crate::placeholders::PlaceholderValues;
use crate::program::{
    self, OUTPUT_BYTES_MAX, ProgramCall, ProgramExit, ProgramResult, indented_tail,
};
use crate::proxy::FaultProxy;
pub use listener::pass_listener;

/// The ends of the link to the user-mode kernel, from the range for tests (RFC 2544).
const SERVER_ADDRESS: &str = "198.18.0.0";
const CLIENT_ADDRESS: &str = "198.18.0.1";
/// How long booting and mounting may take.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const SCRIPTS: [(&str, &str); 3] = [
    ("session.sh", include_str!("session.sh")),
    ("boot.sh", include_str!("boot.sh")),
    ("init.sh", include_str!("init.sh")),
];

pub struct KernelMount {
    kernel: ClientKernel,
    options: String,
    /// Private, because its files contain the password and the environment.
    directory: TempDir,
}

impl KernelMount {
    /// Fails with the reason if no kernel can mount here.
    pub fn prepare(extra_options: Option<&str>) -> anyhow::Result<KernelMount> {
        let directory = tempfile::Builder::new()
            .prefix("holdfast-mount-")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir()?;
        let kernel = ClientKernel::prepare(directory.path())?;
        if let ClientKernel::UserMode { reason, .. } = &kernel {
            eprintln!("holdfast: the command runs in user-mode Linux, because {reason}");
        }
        Ok(KernelMount { kernel, options: mount_options(extra_options), directory })
    }

    fn work_directory(&self) -> PathBuf {
        self.directory.path().join("run")
    }

    /// Sets the mount point, and the address at which the command reaches the proxy.
    pub fn complete_placeholders(&self, values: &mut PlaceholderValues) {
        values.mount = Some(self.work_directory().join("mount").to_string_lossy().into_owned());
        if matches!(self.kernel, ClientKernel::UserMode { .. }) {
            values.address = SERVER_ADDRESS.to_owned();
            values.port = listener::SMB_PORT;
        }
    }

    /// Mounts, calls `on_start`, runs the command, and unmounts. The call's limit covers the last two.
    pub async fn run(
        &self,
        call: &ProgramCall,
        login: &PlaceholderValues,
        proxy: &FaultProxy,
        on_start: impl FnOnce(),
    ) -> anyhow::Result<ProgramResult> {
        let work = self.work_directory();
        self.write_scripts(call, login)?;
        let socket = UnixDatagram::bind(work.join("socket"))?;
        let command_line = self.kernel.command_line(&work);
        let supervise = async {
            let mounted = async {
                while !work.join("mounted").exists() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            timeout(MOUNT_TIMEOUT, mounted)
                .await
                .map_err(|_| anyhow!("the share was not mounted within {MOUNT_TIMEOUT:?}"))?;
            on_start();
            fs::write(work.join("start"), "")?;
            sleep(call.limit).await;
            anyhow::Ok(())
        };
        let serve = async {
            match listener::receive(&socket).await {
                Ok(listener) => proxy.serve(listener).await,
                Err(error) => error,
            }
        };
        let exit = tokio::select! {
            session = program::run(&command_line, std::iter::empty(), Duration::MAX) => exit_of_session(&work, &session?)?,
            expired = supervise => expired.map(|()| ProgramExit::TimedOut(call.limit))?,
            error = serve => return Err(error.into()),
        };
        let output = read_tail(&work.join("output"))?;
        fs::remove_dir_all(work)?;
        Ok(ProgramResult { exit, output, leaked_processes: 0 })
    }

    fn write_scripts(&self, call: &ProgramCall, login: &PlaceholderValues) -> io::Result<()> {
        let work = self.work_directory();
        fs::create_dir_all(work.join("mount"))?;
        let PlaceholderValues { address, port, share, user, password, .. } = login;
        let unc = shell_quote(&format!("//{address}/{share}"));
        let options = shell_quote(&format!(
            "ip={address},port={port},username={user},password={password},nosharesock,{}",
            self.options
        ));
        let settings = format!(
            "export PATH={SEARCH_PATH}\nunc={unc} options={options} server={SERVER_ADDRESS} client={CLIENT_ADDRESS}\n"
        );
        for (name, content) in SCRIPTS.into_iter().chain([("settings", &*settings), ("output", "")])
        {
            fs::write(work.join(name), content)?;
        }
        fs::write(work.join("command"), command_script(call)?)
    }
}

/// The options that `docs/linux-clients.md` recommends, followed by the user's.
fn mount_options(extra: Option<&str>) -> String {
    // The kernel refuses contradicting options for handles. Of other options, the last one counts.
    let names_handles = extra.is_some_and(|extra| extra.contains("handles"));
    let options = [Some("vers=3.1.1,hard"), (!names_handles).then_some("persistenthandles"), extra];
    options.into_iter().flatten().collect::<Vec<_>>().join(",")
}

/// A script that runs the command with the working directory and environment of this process.
fn command_script(call: &ProgramCall) -> io::Result<Vec<u8>> {
    let quote = |word: &OsStr| {
        let parts: Vec<&[u8]> = word.as_bytes().split(|byte| *byte == b'\'').collect();
        [&b"'"[..], &parts.join(&br"'\''"[..]), b"' "].concat()
    };
    let added = call.environment.iter().map(|(name, value)| (name.into(), value.into()));
    let mut script = Vec::new();
    for (name, value) in env::vars_os().chain(added) {
        // Unlike `export` alone, this skips a name that the shell does not accept.
        let assignment: OsString = [name, value].join(OsStr::new("="));
        script.extend([&b"command export "[..], &quote(&assignment), b"2>/dev/null\n"].concat());
    }
    script.extend([&b"cd "[..], &quote(env::current_dir()?.as_os_str()), b"&& exec "].concat());
    script.extend(call.command_line.iter().flat_map(|word| quote(word)));
    Ok(script)
}

fn exit_of_session(work: &Path, session: &ProgramResult) -> anyhow::Result<ProgramExit> {
    if !work.join("mounted").exists() {
        bail!("the share cannot be mounted:\n{}", indented_tail(&session.output));
    }
    match fs::read_to_string(work.join("status")) {
        Ok(code) => Ok(ProgramExit::Exited(ExitStatus::from_raw(code.trim().parse::<i32>()? << 8))),
        Err(_) => {
            fs::write(work.join("output"), &session.output)?;
            Ok(ProgramExit::ClientCrashed)
        }
    }
}

fn read_tail(path: &Path) -> io::Result<String> {
    let mut file = fs::File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX as u64)))?;
    let mut tail = Vec::new();
    file.take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut tail)?;
    Ok(String::from_utf8_lossy(&tail).into_owned())
}
