//! What clients do on shares, for the audit log. On a share that is not audited, only a number is
//! compared.

use holdfast_host::audit::{AuditEvent, AuditKind};
use holdfast_node::Node;
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure, SessionContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::info::file::{
    FileDispositionInformation, FileDispositionInformationEx, FileRenameInformation,
};
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::set_info::{InfoType, SetInfoRequest};
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateAction, CreateOptions, Privileges,
};
use holdfast_proto::wire::Reader;

/// What a CREATE requests, kept for its event.
pub(super) struct AuditedCreate {
    path: String,
    access: AccessMask,
    delete_on_close: bool,
    backup_intent: bool,
}

impl AuditedCreate {
    pub(super) fn from_request(request: &CreateRequest) -> AuditedCreate {
        AuditedCreate {
            path: request.name.replace('\\', "/"),
            access: request.desired_access,
            delete_on_close: request.create_options.contains(CreateOptions::DELETE_ON_CLOSE),
            backup_intent: request.create_options.contains(CreateOptions::OPEN_FOR_BACKUP_INTENT),
        }
    }
}

/// Records an event if its share audits one of these kinds. The first of them is named.
fn record(
    ctx: &RequestContext,
    kinds: &[AuditKind],
    event: &'static str,
    path: String,
    detail: String,
) {
    let Some(kind) = kinds.iter().find(|kind| ctx.tree.audit & kind.bit() != 0) else { return };
    ctx.node.audit.record(AuditEvent {
        kind: *kind,
        event,
        time: ctx.node.clock.wall(),
        user: ctx.session.user.clone(),
        client: ctx.connection.peer.clone(),
        share: ctx.tree.settings.name.clone(),
        path,
        detail,
    });
}

/// Records the result of a CREATE.
pub(super) fn record_create(ctx: &RequestContext, create: AuditedCreate, result: &HandlerResult) {
    const REFUSALS: [NtStatus; 2] = [NtStatus::ACCESS_DENIED, NtStatus::PRIVILEGE_NOT_HELD];
    let AuditedCreate { path, access, delete_on_close, backup_intent } = create;
    let mut access = format!("access {:#010x}", access.0);
    let token = ctx.session.token();
    if backup_intent
        && (token.has_privilege(Privileges::BACKUP) || token.has_privilege(Privileges::RESTORE))
    {
        access.push_str(", backup intent");
    }
    match result {
        Ok(reply) => {
            let Response::Create(created) = &reply.response else { return };
            let (kinds, event) = match created.create_action {
                CreateAction::Opened => (&[AuditKind::Opens][..], "open"),
                CreateAction::Created => (&[AuditKind::Changes, AuditKind::Opens][..], "create"),
                _ => (&[AuditKind::Changes, AuditKind::Opens][..], "overwrite"),
            };
            if delete_on_close {
                record(ctx, &[AuditKind::Deletions], "delete", path.clone(), String::new());
            }
            record(ctx, kinds, event, path, access);
        }
        Err(RequestFailure::Status { status, .. }) if REFUSALS.contains(status) => {
            record(ctx, &[AuditKind::Refusals], "open", path, access);
        }
        Err(_) => {}
    }
}

/// Path of an open within its share; none if nothing is recorded there.
pub(super) fn audited_path(ctx: &RequestContext, open: &LocalOpen) -> Option<String> {
    if ctx.tree.audit == 0 {
        return None;
    }
    let path = open.state.lock().location.path.as_str().to_owned();
    let inner = path.strip_prefix(ctx.tree.root.path.as_str()).unwrap_or(&path);
    Some(inner.trim_start_matches('/').to_owned())
}

/// Records a SET_INFO that has succeeded.
pub(super) fn record_set_info(ctx: &RequestContext, path: String, request: &SetInfoRequest) {
    let changes = &[AuditKind::Changes];
    let event = match (request.info_type, Class(request.file_info_class)) {
        (InfoType::SECURITY, _) => "permissions",
        (InfoType::FILE, class @ (Class::RENAME | Class::LINK)) => {
            let to = parse::<FileRenameInformation>(request).map(|it| it.name.replace('\\', "/"));
            let event = if class == Class::RENAME { "rename" } else { "link" };
            return record(ctx, changes, event, path, to.unwrap_or_default());
        }
        (InfoType::FILE, Class::DISPOSITION | Class::DISPOSITION_EX) => {
            let deletes = match Class(request.file_info_class) {
                Class::DISPOSITION => {
                    parse::<FileDispositionInformation>(request).is_some_and(|it| it.delete_pending)
                }
                _ => parse::<FileDispositionInformationEx>(request)
                    .is_some_and(|it| !it.flags.is_empty()),
            };
            let event = if deletes { "delete" } else { "keep" };
            return record(ctx, &[AuditKind::Deletions], event, path, String::new());
        }
        (InfoType::FILE, Class::BASIC | Class::FULL_EA) => "attributes",
        // What changes the size is recorded when the file is closed.
        _ => return,
    };
    record(ctx, changes, event, path, String::new());
}

fn parse<T: Information>(request: &SetInfoRequest) -> Option<T> {
    T::decode(&mut Reader::of(&request.buffer)).ok()
}

/// Records a control that hands out data or changes a setting, and the refusal of one that copies.
/// What a control writes is recorded when the file is closed.
pub(super) fn record_control(
    ctx: &RequestContext,
    open: &LocalOpen,
    code: CtlCode,
    result: &HandlerResult,
) {
    const REFUSALS: [NtStatus; 2] = [NtStatus::ACCESS_DENIED, NtStatus::INVALID_TOKEN];
    let (kinds, event): (&[AuditKind], _) = match code {
        CtlCode::OFFLOAD_READ => (&[AuditKind::Opens], "offload read"),
        CtlCode::OFFLOAD_WRITE => (&[], "offload write"),
        CtlCode::DUPLICATE_EXTENTS_TO_FILE | CtlCode::DUPLICATE_EXTENTS_TO_FILE_EX => {
            (&[], "clone")
        }
        CtlCode::SRV_COPYCHUNK | CtlCode::SRV_COPYCHUNK_WRITE => (&[], "copy"),
        CtlCode::SET_INTEGRITY_INFORMATION | CtlCode::SET_INTEGRITY_INFORMATION_EX => {
            (&[AuditKind::Changes], "integrity")
        }
        _ => return,
    };
    let Some(path) = audited_path(ctx, open) else { return };
    match result {
        Ok(_) => record(ctx, kinds, event, path, String::new()),
        Err(RequestFailure::Status { status, .. }) if REFUSALS.contains(status) => {
            record(ctx, &[AuditKind::Refusals], event, path, format!("{status:?}"));
        }
        Err(_) => {}
    }
}

/// Records that data was written through an open that is closed now.
pub(super) fn record_write(ctx: &RequestContext, path: String, changed: CompletionFilter) {
    if changed.intersects(CompletionFilter::SIZE | CompletionFilter::LAST_WRITE) {
        record(ctx, &[AuditKind::Changes], "write", path, String::new());
    }
}

/// Records that a user may not use a share.
pub(super) fn record_refused_share(context: &SessionContext, share: &str, audit: u32) {
    if audit & AuditKind::Refusals.bit() != 0 {
        let user = &context.session.user;
        let client = &context.connection.peer;
        let event = event(&context.node, AuditKind::Refusals, "connect", user, client);
        context.node.audit.record(AuditEvent { share: share.to_owned(), ..event });
    }
}

/// Records a logon, or why it was refused.
pub(super) fn record_logon(node: &Node, user: &str, client: &str, refusal: Option<String>) {
    let name = if refusal.is_none() { "logon" } else { "refused" };
    node.record_audit_event(AuditKind::Logons, || AuditEvent {
        detail: refusal.unwrap_or_default(),
        ..event(node, AuditKind::Logons, name, user, client)
    });
}

fn event(
    node: &Node,
    kind: AuditKind,
    event: &'static str,
    user: &str,
    client: &str,
) -> AuditEvent {
    AuditEvent {
        kind,
        event,
        time: node.clock.wall(),
        user: user.to_owned(),
        client: client.to_owned(),
        share: String::new(),
        path: String::new(),
        detail: String::new(),
    }
}
