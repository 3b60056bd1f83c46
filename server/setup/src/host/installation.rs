//! The steps that give a host its configuration, certificate and data directory. Each can be repeated.

use std::net::{IpAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow, bail};
use holdfast_cli::cluster::make_certificate_directory;
use holdfast_cli::config::{check_devices, check_fence};
use holdfast_cluster::clock::HostClock;
use holdfast_host::addresses::InterfaceSource;
use holdfast_host::addresses::linux::HostInterfaces;
use holdfast_host::certificates::{
    CertificateAuthority, CertificateDirectory, CertificateParcel, NODE_VALIDITY_DAYS,
};
use holdfast_host::cluster_identity::new_cluster_id;
use holdfast_host::config::{ConfigError, NodeConfig};
use holdfast_host::data_directory::{DataDirectory, InitMode};
use holdfast_host::notification::SENDMAIL;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::Guid;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::input::{SizeLimit, printable};
use holdfast_terminal::node_account::{FULL_DIRECTORY_ACCESS, NodeAccount, is_denied};
use holdfast_terminal::node_selector::DEFAULT_CONFIG_FILE;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::VolumeIdFile;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::net::netdevice;

use super::extras::SCHEDULE_DESCRIPTION;
use super::mirror::MirrorHalf;
use super::plan::{CERTIFICATE_DIRECTORY, DATA_DIRECTORY, HostFacts, VOLUME, host_name};
use super::record::{NodeOrigin, SetupLock, SetupRecord};
use super::service::{MOUNT_ORDER_FILE, needs_mount_order};
use super::storage::StorageKind;
use super::{console, root_service};

/// The example that the package copies to [`DEFAULT_CONFIG_FILE`].
const EXAMPLE_CONFIG_FILE: &str = "/usr/share/holdfast/holdfast.toml";

/// Refuses a host on which somebody has set up a node in another way.
pub fn ensure_host_is_unused() -> CommandResult {
    let directory = DataDirectory::at(DATA_DIRECTORY);
    if !directory.is_empty().map_err(|error| with_path(directory.path(), &error))? {
        bail!(
            "{DATA_DIRECTORY} is not empty, so this host may be a node already. Nothing was changed. Start that node \
             with `systemctl start holdfast`, or see \"Start over\" in docs/first-cluster.md"
        );
    }
    let certificate = CertificateDirectory::at(CERTIFICATE_DIRECTORY).identity_path();
    if certificate.exists() {
        bail!(
            "{} belongs to another node. Nothing was changed. Move it away first",
            certificate.display()
        );
    }
    ensure_configuration_is_replaceable(None)
}

/// Fails if the configuration file has anything that `record` does not.
pub fn ensure_configuration_is_planned(record: &SetupRecord) -> CommandResult {
    ensure_configuration_is_replaceable(Some(&planned_configuration(record)?))
}

fn planned_configuration(record: &SetupRecord) -> anyhow::Result<String> {
    let plan = &record.plan;
    let host = record.host()?;
    let named = plan.interface.as_deref().filter(|_| !host.is_arbiter);
    let interface = find_interface(plan.listen_address(host)?.ip(), named)?;
    Ok(plan.configuration(host, &HostFacts { host_name: host_name()?, interface }))
}

/// Only the package's example may be overwritten, and `own_text`, which an interrupted run has written.
fn ensure_configuration_is_replaceable(own_text: Option<&str>) -> CommandResult {
    let file = Path::new(DEFAULT_CONFIG_FILE);
    if !file.try_exists().map_err(|error| with_path(file, &error))? {
        return Ok(());
    }
    let read = |file| holdfast_system::input::read_text_file(file, SizeLimit::CONFIGURATION);
    let found = read(file).map_err(|error| anyhow!("{DEFAULT_CONFIG_FILE}: {error}"))?;
    let is_example = read(Path::new(EXAMPLE_CONFIG_FILE)).is_ok_and(|example| example == found);
    if !is_example && own_text != Some(&found) {
        bail!(
            "{DEFAULT_CONFIG_FILE} has been edited, and is not overwritten. Move it away, or continue by hand: see \
             docs/setup.md"
        );
    }
    Ok(())
}

/// The steps for one host, whose checks have passed.
pub struct Installation<'m> {
    record: SetupRecord,
    config_text: String,
    config: NodeConfig,
    account: NodeAccount,
    /// None for an arbiter, and for a moving volume.
    storage: Option<StorageKind>,
    /// The node's user cannot write to the root of the volume yet.
    needs_volume_owner: bool,
    mirror: Option<&'m MirrorHalf>,
}

impl<'m> Installation<'m> {
    /// Checks the host. Changes nothing, except that it creates the mount point of a moving volume.
    pub fn prepare(
        record: &SetupRecord,
        mirror: Option<&'m MirrorHalf>,
    ) -> anyhow::Result<Installation<'m>> {
        let plan = &record.plan;
        let host = record.host()?;
        let config_text = planned_configuration(record)?;
        let config = parse_planned(&config_text)?;
        ensure_configuration_is_replaceable(Some(&config_text))?;
        let account = match plan.runs_as_root && !host.is_arbiter {
            true => NodeAccount::root(),
            false => NodeAccount::of(&DataDirectory::at(DATA_DIRECTORY)),
        };
        let storage = (!host.is_arbiter && !plan.fence.is_device())
            .then(|| StorageKind::at(plan.volume_path()))
            .transpose()?;
        let needs_volume_owner = storage.is_some()
            && account.run(|| Ok(is_denied(plan.volume_path(), FULL_DIRECTORY_ACCESS)))?;
        let installation = Installation {
            record: record.clone(),
            config_text,
            config,
            account,
            storage,
            needs_volume_owner,
            mirror,
        };
        installation.check_ports()?;
        installation.check_volume()?;
        installation.check_authority()?;
        let checked = installation.account.run(|| check_fence(&installation.config));
        let checked = checked.and_then(|()| installation.check_device());
        checked.map_err(|error| {
            anyhow!("{error}\nFix that on this host, and run this command again.")
        })?;
        Ok(installation)
    }

    fn runs_as_root(&self) -> bool {
        self.record.plan.runs_as_root && !self.config.is_arbiter()
    }

    /// The directory of the CA, if this is the first node.
    fn authority(&self) -> Option<PathBuf> {
        match &self.record.origin {
            NodeOrigin::Setup(choices) => Some(choices.authority()),
            NodeOrigin::Token(_) => None,
        }
    }

    /// The first node takes only a volume of no cluster. The others must find the one that it has taken.
    fn check_volume(&self) -> CommandResult {
        let plan = &self.record.plan;
        if self.storage.is_none() {
            let own_ids = (self.account.user_id(), self.account.group_id());
            return match plan.owner_ids.filter(|_| !self.config.is_arbiter()) {
                Some(ids) if ids != own_ids => Err(self.user_ids_error(ids)),
                _ => Ok(()),
            };
        }
        let volume = &plan.volume;
        let read =
            || VolumeIdFile::read(plan.volume_path()).map_err(|error| anyhow!("{volume}: {error}"));
        // The node's user may have no access yet, and NFS may give root none.
        let found = self.account.run(read).or_else(|_| read())?;
        match (found.map(|id_file| id_file.cluster), &self.record.origin) {
            (Some(owner), _) if owner != plan.cluster_id() => {
                Err(foreign_volume_error(volume, owner))
            }
            (None, NodeOrigin::Token(_)) => bail!(
                "{volume} is not the storage that {} has mounted there: it has no file .holdfast/volume. Mount the \
                 shared storage, and run this command again",
                plan.first_host.address
            ),
            (Some(_), NodeOrigin::Token(_)) => self.check_user_ids(),
            _ => Ok(()),
        }
    }

    fn check_device(&self) -> CommandResult {
        let mount_point = self.record.plan.volume_path();
        if !self.config.devices.is_empty() {
            fs::create_dir_all(mount_point).map_err(|error| with_path(mount_point, &error))?;
        }
        // A new mirror is checked once it exists.
        if self.mirror.is_some() { Ok(()) } else { check_devices(&self.config) }
    }

    fn check_ports(&self) -> CommandResult {
        let is_taken = |address| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        };
        if let Some(console) =
            self.config.console.as_ref().filter(|console| is_taken(console.listen))
        {
            bail!(
                "another program listens on the console's port {0}, which `ss -ltnp sport = {0}` names. Stop it, and run \
                 this command again",
                console.listen.port()
            );
        }
        for address in &self.config.smb_listen {
            if is_taken(*address) {
                bail!(
                    "another program listens on port {0}, which `ss -ltnp sport = {0}` names. Stop it, such as with \
                     `systemctl disable --now smbd`, and run this command again",
                    address.port()
                );
            }
        }
        Ok(())
    }

    /// The protection of a mirror, and what will not work as the administrator may expect.
    fn warnings(&self) -> String {
        let mut text = self.mirror.map(MirrorHalf::describe_link).unwrap_or_default();
        let shared_volume = self.storage.as_ref().map(|_| self.record.plan.volume_path());
        if let Some(problem) =
            shared_volume.and_then(|it| root_service::describe_foreign_files(it, &self.account))
        {
            text += &format!(
                "\nwarning: {problem} To serve them as they are, pass --as-root to `holdfast setup`, or see \"The node's \
                 user\" in docs/setup.md.\n"
            );
        }
        if !self.record.plan.mail.is_empty() && !Path::new(SENDMAIL).exists() {
            text += &format!(
                "\nwarning: this host has no {SENDMAIL}, so it cannot send mail yet: see docs/notifications.md.\n"
            );
        }
        text
    }

    fn check_user_ids(&self) -> CommandResult {
        let staging = self.record.plan.volume_path().join(STAGING_DIRECTORY);
        if !self.account.run(|| Ok(is_denied(&staging, FULL_DIRECTORY_ACCESS)))? {
            return Ok(());
        }
        let owner = fs::metadata(&staging).map_err(|error| with_path(&staging, &error))?;
        Err(self.user_ids_error((owner.uid(), owner.gid())))
    }

    /// The package chooses the ids of its user on each host anew, and the volume has those of the first host.
    fn user_ids_error(&self, (user, group): (u32, u32)) -> anyhow::Error {
        let plan = &self.record.plan;
        anyhow!(
            "the user {account} cannot write to {}, because it has other ids than on {}. If those are free here, run \
             the following, and then this command again:\n  \
             groupmod --gid {group} {account} && usermod --uid {user} {account}\n  \
             chown -R {account}: {DATA_DIRECTORY} {CERTIFICATE_DIRECTORY}",
            plan.volume,
            plan.first_host.address,
            account = self.account
        )
    }

    fn check_authority(&self) -> CommandResult {
        let Some(directory) = self.authority() else { return Ok(()) };
        // A CA that cannot be read is reported when it is needed.
        match CertificateAuthority::open(&directory) {
            Ok(found) if found.cluster_id() != self.record.plan.cluster_id() => bail!(
                "{} has the CA of another cluster. Nothing was changed. Name another directory with --authority",
                directory.display()
            ),
            _ => Ok(()),
        }
    }

    pub fn describe(&self) -> String {
        let plan = &self.record.plan;
        let mut text = format!("This host becomes {}.\n\n", self.record);
        for host in plan.hosts() {
            let role = if host.is_arbiter { ", arbiter" } else { "" };
            let place = if host.node == self.record.node { " (this host)" } else { "" };
            text += &format!("  node {}     {}{role}{place}\n", host.node, host.address);
        }
        if let Some(interface) = &self.config.address_interface {
            let storage = match &self.storage {
                Some(local @ StorageKind::Local(_)) => {
                    format!("{local}, which hosts with separate kernels cannot share")
                }
                Some(shared) => shared.to_string(),
                None => "mounted by one host at a time".to_owned(),
            };
            text += &format!("  storage    {} ({storage})\n", printable(&plan.volume));
            text += &format!("  fence      {}\n", printable(&plan.fence.to_string()));
            text += &format!("  addresses  floating addresses on {}\n", printable(interface));
        }
        if !plan.mail.is_empty() {
            text += &format!("  mail       {}\n", plan.mail.join(", "));
        }
        if self.config.console.is_some() {
            text +=
                &format!("  console    by HTTPS, on TCP port {} of every address\n", console::PORT);
        }
        if plan.has_snapshots {
            text += &format!("  snapshots  of {SCHEDULE_DESCRIPTION}\n");
        }
        text += "\nHoldfast will:\n";
        text.extend(self.mirror.map(MirrorHalf::describe));
        if self.needs_volume_owner {
            let volume = printable(&plan.volume);
            text +=
                &format!("  - make {} the owner of {volume}, but not of its files\n", self.account);
        }
        if let Some(authority) = self.authority() {
            text += "  - mark the storage as this cluster's\n";
            text += &format!("  - create the cluster's CA in {}\n", authority.display());
        }
        text += &format!(
            "  - write {DEFAULT_CONFIG_FILE} and the node's certificate\n  \
             - create the data directory {DATA_DIRECTORY}\n"
        );
        if self.runs_as_root() {
            text +=
                &format!("  - write {}, so that the node runs as root\n", root_service::USER_FILE);
        }
        if needs_mount_order(&self.config) {
            text += &format!(
                "  - write {MOUNT_ORDER_FILE}, so that the node stops before its storage is unmounted\n"
            );
        }
        text + "  - enable and start holdfast.service\n" + &self.warnings()
    }

    /// The record must have been saved, so that a repetition uses the same cluster id.
    pub fn carry_out(self, lock: &SetupLock) -> CommandResult {
        if self.runs_as_root() {
            root_service::install()?;
        }
        if let Some(mirror) = self.mirror {
            mirror.create(self.record.plan.volume_path(), &self.account)?;
            check_devices(&self.config)?;
        }
        // The first owner of a moving volume marks it.
        if self.authority().is_some() && self.storage.is_some() {
            self.claim_volume(lock)?;
        }
        let file = Path::new(DEFAULT_CONFIG_FILE);
        // The file may get the token for the metrics later, so only the node's group reads it.
        write_atomically(file, self.config_text.as_bytes(), 0o640)
            .and_then(|()| chown(file, None, Some(self.account.group_id())))
            .map_err(|error| with_path(file, &error))?;
        self.install_certificate()?;
        self.install_console_identity()?;
        let plan = &self.record.plan;
        let directory = DataDirectory::at(DATA_DIRECTORY);
        directory.discard_unused()?;
        let mode = if self.record.joins_later { InitMode::Join } else { InitMode::Bootstrap };
        let created = directory.initialize(&self.config, plan.cluster_id(), &plan.name, mode);
        block_on(async { Ok(created.await?) })
    }

    /// Creates the volume id file, by which `holdfast setup` on another host notices this cluster before it has a quorum.
    fn claim_volume(&self, lock: &SetupLock) -> CommandResult {
        let plan = &self.record.plan;
        let root = plan.volume_path();
        if self.needs_volume_owner {
            chown(root, Some(self.account.user_id()), Some(self.account.group_id())).map_err(
                |error| {
                    anyhow!(
                        "{}: {error}. Let the user {} write to it, and run this again",
                        plan.volume,
                        self.account
                    )
                },
            )?;
        }
        let id_file = self.account.run(|| {
            VolumeIdFile::create(root, plan.cluster_id(), VOLUME, new_cluster_id(&HostRandom))
                .and_then(|_| VolumeIdFile::read(root))
                .map_err(|error| anyhow!("{}: {error}", plan.volume))
        })?;
        let owner =
            id_file.with_context(|| format!("{} has lost its id file", plan.volume))?.cluster;
        if owner != plan.cluster_id() {
            // Another host was faster. This one has nothing yet, and can join that cluster.
            SetupRecord::remove(lock)?;
            return Err(foreign_volume_error(&plan.volume, owner));
        }
        Ok(())
    }

    fn install_console_identity(&self) -> CommandResult {
        let plan = &self.record.plan;
        match &self.record.console_identity {
            Some(identity) => console::install_identity(identity),
            None if self.config.console.is_some() => {
                let servers = plan.hosts().filter(|host| !host.is_arbiter);
                let names =
                    servers.map(|host| host.address.to_string()).chain([plan.name.to_lowercase()]);
                console::create_identity(&plan.name, names.collect())
            }
            None => Ok(()),
        }
    }

    fn install_certificate(&self) -> CommandResult {
        make_certificate_directory(&self.config)?;
        let directory = CertificateDirectory::at(CERTIFICATE_DIRECTORY);
        let id = self.record.plan.cluster_id();
        if let Some(authority) = self.authority() {
            let authority =
                CertificateAuthority::open_or_create(&authority, Some(id), || id, &HostClock)?;
            authority.issue(self.config.id, &directory, NODE_VALIDITY_DAYS, &HostClock)?;
        }
        if let Some(parcel) = &self.record.certificate {
            directory.install_parcel(&CertificateParcel::from_bytes(parcel)?)?;
        }
        directory.credentials(id, self.config.id)?;
        Ok(())
    }
}

/// The interface for floating addresses: the `named` one, or else that of `address`. This asks the kernel, because a container's
/// /sys may show the interfaces of its host.
fn find_interface(address: IpAddr, named: Option<&str>) -> anyhow::Result<String> {
    let socket = UnixDatagram::unbound()?;
    if let Some(name) = named {
        netdevice::name_to_index(&socket, name)
            .map_err(|_| anyhow!("this host has no interface {name}. `ip link` lists them"))?;
        return Ok(name.to_owned());
    }
    let own = HostInterfaces.all()?.into_iter().find(|interface| interface.address == address);
    let own =
        own.with_context(|| format!("no interface of this host has the address {address}"))?;
    Ok(netdevice::index_to_name(&socket, own.index)?)
}

/// Its error has no line numbers, because there is no file yet.
fn parse_planned(text: &str) -> anyhow::Result<NodeConfig> {
    match NodeConfig::parse(Path::new(DEFAULT_CONFIG_FILE), text) {
        Err(ConfigError::Invalid { problems, .. }) => {
            let lines = problems.iter().map(|it| format!("\n  {}: {}", it.setting, it.message));
            bail!("these settings cannot work on this host:{}", lines.collect::<String>())
        }
        parsed => Ok(parsed?),
    }
}

fn foreign_volume_error(volume: &str, owner: Guid) -> anyhow::Error {
    anyhow!(
        "{volume} belongs to another cluster, {owner}. If that is the one that you are setting up, run `holdfast setup` \
         on its first host, which prints the command for this host. If that cluster is lost, see docs/backup.md"
    )
}
