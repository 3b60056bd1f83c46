//! Changes of shares and of who may use them.

use async_trait::async_trait;
use holdfast_cluster::state::ClusterState;
use holdfast_node::access::{SHARE_CHANGE, SHARE_READ};
use holdfast_proto::types::AccessMask;
use serde::Deserialize;
use tonic::{Request, Status};

use super::progress::Outcome;
use super::{
    Attempt, Change, CommandLine, Progress, ShareOptions, number_from_string, quoted_list,
};
use crate::console::shares::find_share;
use crate::pb::{self, admin_server::Admin};
use crate::{AdminService, access_name, share_access, share_revision};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::console) enum ShareChange {
    Add(NewShare),
    Set {
        name: String,
        #[serde(deserialize_with = "number_from_string")]
        revision: u64,
        options: ShareOptions,
    },
    SetRights {
        name: String,
        #[serde(deserialize_with = "number_from_string")]
        revision: u64,
        rights: Rights,
    },
    Rename {
        name: String,
        new_name: String,
    },
    Remove {
        name: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::console) struct NewShare {
    name: String,
    volume: u64,
    /// Absent: a new directory with the name of the share.
    path: Option<String>,
    options: ShareOptions,
    /// Absent: every user may use the share.
    rights: Option<Rights>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::console) struct Rights {
    /// Users and groups. Empty only for [`Right::Open`].
    names: Vec<String>,
    right: Right,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Right {
    Read,
    Change,
    Full,
    Deny,
    /// Removes the entries of the names.
    Revoke,
    /// Removes all entries.
    Open,
}

#[async_trait]
impl Change for ShareChange {
    fn commands(&self) -> Vec<CommandLine> {
        let on = |subcommand, name: &String| CommandLine::new(subcommand).argument(name);
        match self {
            Self::Add(NewShare { name, volume, path, options, rights }) => {
                let add = on("share add", name)
                    .volume(*volume)
                    .option("path", path)
                    .flag("create-directory", path.is_some());
                let rights = rights.iter().map(|rights| rights.command(name));
                std::iter::once(options.add_to(add)).chain(rights).collect()
            }
            Self::Set { name, options, .. } => vec![options.add_to(on("share set", name))],
            Self::SetRights { name, rights, .. } => vec![rights.command(name)],
            Self::Rename { name, new_name } => vec![on("share rename", name).argument(new_name)],
            Self::Remove { name } => vec![on("share remove", name)],
        }
    }

    async fn consequences(
        &self,
        service: &AdminService,
        state: &ClusterState,
    ) -> Result<Vec<String>, Status> {
        let dry_run = async |request| {
            let reply = service
                .put_share(Request::new(pb::PutShareRequest { dry_run: true, ..request }))
                .await?
                .into_inner();
            Ok::<_, Status>([reply.notes, reply.warnings].concat())
        };
        Ok(match self {
            Self::Add(share) => {
                let rights = share
                    .rights
                    .as_ref()
                    .map_or("Every user may use it.".to_owned(), |rights| rights.describe(true));
                let summary = vec![format!("The share \"{}\" is added.", share.name), rights];
                [summary, share.options.describe(), dry_run(share.request()).await?].concat()
            }
            Self::Set { name, revision, options } => {
                let notes =
                    dry_run(change_request(service, name, *revision, options).await?).await?;
                let timing = "Limits and the recycle bin apply at once, and all else to clients that connect from now on.";
                [options.describe(), notes, vec![timing.to_owned()]].concat()
            }
            Self::SetRights { name, revision, rights } => {
                let access = state.share_by_name(name).map(|share| &share.access);
                access.map_or(Ok(()), |access| {
                    share_revision::ensure_seen(*revision, access, name)
                })?;
                share_access::change_command(
                    &service.joined()?.node,
                    rights.request(name, *revision),
                )
                .await?;
                let timing = "This applies at once. Files that are open stay open.";
                vec![rights.describe(access.is_some_and(Vec::is_empty)), timing.to_owned()]
            }
            Self::Rename { name, new_name } => rename(service, name, new_name, true).await?,
            Self::Remove { name } => {
                let request = Request::new(pb::RemoveShareRequest { name: name.clone() });
                service.preview_share_removal(request).await?.into_inner().consequences
            }
        })
    }

    async fn carry_out(&self, service: &AdminService, _: &Attempt) -> Result<Progress, Status> {
        let request = match self {
            Self::Add(share) => share.request(),
            Self::Set { name, revision, options } => {
                change_request(service, name, *revision, options).await?
            }
            Self::SetRights { name, revision, rights } => {
                service.change_share_access(Request::new(rights.request(name, *revision))).await?;
                return Ok(Progress::done());
            }
            Self::Rename { name, new_name } => {
                return rename(service, name, new_name, false).await.map(|_| Progress::done());
            }
            Self::Remove { name } => {
                service
                    .remove_share(Request::new(pb::RemoveShareRequest { name: name.clone() }))
                    .await?;
                return Ok(Progress::done());
            }
        };
        let awaits_limit = request.confirms_limit;
        let pb::PutShareReply { notes, warnings } =
            service.put_share(Request::new(request)).await?.into_inner();
        let progress = if awaits_limit {
            Progress::new(Outcome::Running, "Setting the limit.")
        } else {
            Progress::done()
        };
        Ok(Progress { notes, warnings, ..progress })
    }

    async fn follow(
        &self,
        service: &AdminService,
        state: &ClusterState,
        _: &Attempt,
    ) -> Result<Progress, Status> {
        let exact_name =
            |name: &str| state.share_by_name(name).map(|share| share.settings.name.as_str());
        let (name, options) = match self {
            Self::Add(NewShare { name, options, .. }) | Self::Set { name, options, .. } => {
                (name, options)
            }
            Self::SetRights { name, rights, .. } => {
                return Ok(Progress::done_if(rights.are_in_effect(service, state, name).await?));
            }
            Self::Rename { name, new_name } => {
                let is_renamed = exact_name(new_name) == Some(new_name)
                    && exact_name(name).is_none_or(|found| found == new_name);
                return Ok(Progress::done_if(is_renamed));
            }
            Self::Remove { name } => return Ok(Progress::done_if(exact_name(name).is_none())),
        };
        if exact_name(name).is_none() {
            return Ok(Progress::done_if(false));
        }
        let share = find_share(service, name).await?;
        let mut is_in_effect = options.apply_to(share.clone()) == share;
        if let Self::Add(new) = self {
            is_in_effect &=
                (share.volume, &share.path) == (new.volume, new.path.as_ref().unwrap_or(name));
            if let Some(rights) = &new.rights {
                is_in_effect &= rights.are_in_effect(service, state, name).await?;
            }
        }
        if !is_in_effect || !options.names_limit() {
            return Ok(Progress::done_if(is_in_effect));
        }
        let request = pb::AwaitLimitsRequest { shares: vec![name.clone()] };
        let limits = service.await_limits(Request::new(request)).await?.into_inner();
        Ok(match limits.is_pending {
            true => Progress::new(Outcome::Running, limits.progress),
            false => Progress { warnings: limits.warnings, ..Progress::done() },
        })
    }
}

impl NewShare {
    fn request(&self) -> pb::PutShareRequest {
        let path = self.path.as_ref().unwrap_or(&self.name);
        let share = pb::Share {
            volume: self.volume,
            path: path.clone(),
            ..pb::Share::with_defaults(&self.name)
        };
        pb::PutShareRequest {
            put: pb::Put::Add.into(),
            share: Some(self.options.apply_to(share)),
            first_access: self.rights.as_ref().map(|rights| rights.request(&self.name, 0)),
            create_directory: true,
            has_default_path: self.path.is_none(),
            confirms_limit: self.options.names_limit(),
            ..Default::default()
        }
    }
}

async fn change_request(
    service: &AdminService,
    name: &str,
    revision: u64,
    options: &ShareOptions,
) -> Result<pb::PutShareRequest, Status> {
    let share = pb::Share { revision, ..find_share(service, name).await? };
    Ok(pb::PutShareRequest {
        put: pb::Put::Change.into(),
        share: Some(options.apply_to(share)),
        confirms_limit: options.names_limit(),
        ..Default::default()
    })
}

async fn rename(
    service: &AdminService,
    name: &str,
    new_name: &str,
    dry_run: bool,
) -> Result<Vec<String>, Status> {
    let request =
        pb::RenameShareRequest { name: name.to_owned(), new_name: new_name.to_owned(), dry_run };
    Ok(service.rename_share(Request::new(request)).await?.into_inner().consequences)
}

impl Rights {
    fn access(&self) -> AccessMask {
        match self.right {
            Right::Read => SHARE_READ,
            Right::Change => SHARE_CHANGE,
            Right::Full | Right::Deny => AccessMask::FILE_ALL,
            Right::Revoke | Right::Open => AccessMask::NONE,
        }
    }

    fn request(&self, share: &str, revision: u64) -> pb::ChangeShareAccessRequest {
        let request = pb::ChangeShareAccessRequest {
            share: share.to_owned(),
            revision,
            ..Default::default()
        };
        let names = self.names.clone();
        match self.right {
            Right::Open => pb::ChangeShareAccessRequest { opened: true, ..request },
            Right::Revoke => pb::ChangeShareAccessRequest { removed: names, ..request },
            right => pb::ChangeShareAccessRequest {
                names,
                access: self.access().0,
                denied: right == Right::Deny,
                ..request
            },
        }
    }

    fn command(&self, share: &str) -> CommandLine {
        let on = |subcommand| CommandLine::new(subcommand).argument(share);
        match self.right {
            Right::Open => on("share revoke").flag("all", true),
            Right::Revoke => on("share revoke").arguments(&self.names),
            Right::Deny => on("share deny").arguments(&self.names),
            _ => on("share allow").arguments(&self.names).flag(&access_name(self.access()), true),
        }
    }

    /// `is_open`: the share has no entries before the change.
    fn describe(&self, is_open: bool) -> String {
        let names = quoted_list(&self.names);
        let others = if is_open { " Nobody else may use the share." } else { "" };
        match self.right {
            Right::Read => format!("{names} may read files.{others}"),
            Right::Change => format!("{names} may read, change and delete files.{others}"),
            Right::Full => format!(
                "{names} may read, change and delete files, and set their permissions.{others}"
            ),
            Right::Deny => format!("{names} may not use the share, whatever other entries allow."),
            Right::Revoke => format!(
                "The entry of {names} is removed. Entries of groups still apply to their users."
            ),
            Right::Open => {
                "All entries are removed, also denials. Every user may use the share.".to_owned()
            }
        }
    }

    async fn are_in_effect(
        &self,
        service: &AdminService,
        state: &ClusterState,
        share: &str,
    ) -> Result<bool, Status> {
        let Some(record) = state.share_by_name(share) else { return Ok(false) };
        if self.right == Right::Open {
            return Ok(record.access.is_empty());
        }
        // The entries that a grant to the same names would make have the SIDs that the names stand for.
        let request = pb::ChangeShareAccessRequest {
            names: self.names.clone(),
            access: AccessMask::FILE_ALL.0,
            denied: self.right == Right::Deny,
            ..Default::default()
        };
        let (entries, _) = share_access::new_entries(&service.joined()?.node, &request).await?;
        Ok(entries.iter().all(|named| {
            let stored = record.access.iter().find(|entry| entry.sid == named.sid);
            stored.map_or((AccessMask::NONE, false), |entry| (entry.access, entry.denied))
                == (self.access(), named.denied)
        }))
    }
}
