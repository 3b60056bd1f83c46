//! Chooses the kernel whose SMB client mounts the share: that of the host, or else user-mode Linux.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, anyhow, ensure};
use holdfast_system::program::{Program, ProgramError, SEARCH_PATH, locate};

pub enum ClientKernel {
    Host,
    UserMode {
        program: PathBuf,
        /// The path of this program, read once: after an update has replaced the file, the kernel reports it as deleted.
        holdfast: PathBuf,
        /// Why the host's kernel cannot be used.
        reason: String,
    },
}

impl ClientKernel {
    /// Creates what the kernel needs in `directory`, the parent of the work directories.
    pub fn prepare(directory: &Path) -> anyhow::Result<ClientKernel> {
        let Err(reason) = check_host() else { return Ok(ClientKernel::Host) };
        let program = prepare_user_mode(directory).map_err(|error| {
            anyhow!("cannot mount: {reason}, and user-mode Linux cannot stand in: {error}")
        })?;
        Ok(ClientKernel::UserMode {
            program,
            holdfast: env::current_exe()?,
            reason: reason.to_string(),
        })
    }

    /// The command line that runs `session.sh` of the work directory under this kernel.
    pub fn command_line(&self, work: &Path) -> Vec<OsString> {
        let (namespaces, script) = match self {
            ClientKernel::Host => {
                (&["--mount"][..], vec![work.join("session.sh"), work.to_owned()])
            }
            ClientKernel::UserMode { program, holdfast, .. } => (
                network_namespace(),
                vec![work.join("boot.sh"), work.to_owned(), program.clone(), holdfast.clone()],
            ),
        };
        let words = [&["unshare"], namespaces, &["sh"]].concat().into_iter().map(OsString::from);
        words.chain(script.into_iter().map(OsString::from)).collect()
    }
}

/// The options of `unshare`.
fn network_namespace() -> &'static [&'static str] {
    if rustix::process::geteuid().is_root() { &["--net"] } else { &["--net", "--map-root-user"] }
}

fn check_host() -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "only root may mount");
    let is_loaded = fs::read_to_string("/proc/filesystems")?.contains("\tcifs\n");
    ensure!(
        is_loaded || run("modprobe", "kmod", &["cifs"]).is_ok(),
        "this host's kernel has no SMB client (module cifs)"
    );
    run("unshare", "util-linux", &["--mount", "true"])
        .map_err(|error| anyhow!("this process may not mount ({error})"))?;
    Ok(())
}

fn prepare_user_mode(directory: &Path) -> anyhow::Result<PathBuf> {
    let candidates: Vec<PathBuf> = match env::var_os("LINUX_UML") {
        Some(program) => vec![program.into()],
        None => env::split_paths(SEARCH_PATH).map(|path| path.join("linux.uml")).collect(),
    };
    let program = candidates.iter().find_map(|path| path.canonicalize().ok());
    let program = program
        .context("it is not installed (Debian: user-mode-linux), or LINUX_UML names no file")?;
    let text = directory.to_string_lossy();
    ensure!(
        holdfast_system::shell::shell_quote(&text) == text,
        "set TMPDIR to a path without spaces and special characters"
    );
    locate("modprobe", "kmod")?;
    run(
        "unshare",
        "util-linux",
        &[network_namespace(), &["ip", "tuntap", "add", "tap0", "mode", "tap"]].concat(),
    )
    .map_err(|error| {
        anyhow!("it needs iproute2, a network namespace and access to /dev/net/tun ({error})")
    })?;

    // Versions of modprobe search either of these.
    let modules = program.with_file_name("../lib/uml");
    symlink(modules, directory.join("lib"))?;
    symlink(".", directory.join("usr"))?;
    if fs::read_to_string("/proc/cpuinfo")?.contains("amx_tile") {
        fs::write(directory.join("pad_xstate.c"), include_str!("pad_xstate.c"))?;
        let arguments = ["-O2", "-shared", "-fPIC", "-o", "pad_xstate.so", "pad_xstate.c", "-ldl"];
        Program::system("cc", "gcc", &arguments)
            .and_then(|compiler| compiler.current_dir(directory).run())
            .map_err(|error| anyhow!("on processors with AMX it needs a C compiler ({error})"))?;
    }
    Ok(program)
}

fn run(name: &str, package: &str, arguments: &[&str]) -> Result<String, ProgramError> {
    Program::system(name, package, arguments)?.run()
}
