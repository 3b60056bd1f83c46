//! Has the node that serves a volume show, change and pass on its access control lists.

use tonic::Response;

use super::{AdminService, Reply};
use crate::audit::AdminAction;
use crate::forwarding::on_server_of;
use crate::pb::forwarded_request::Kind;
use crate::{acl, pb};

impl AdminService {
    pub(super) async fn show_or_change_acl(
        &self,
        request: pb::EditAclRequest,
    ) -> Reply<pb::FileAcl> {
        self.catch_up().await?;
        let path = request.path.clone();
        let mut former_descriptor = Vec::new();
        if let Some(change) = &request.change {
            let action =
                AdminAction::new("change acl", path.clone()).change(acl::describe_change(change));
            let changed: pb::FileAcl =
                self.audited(action, on_server_of(self, &path, Kind::Acl(request))).await?;
            former_descriptor = changed.former_descriptor;
        }
        let show = pb::EditAclRequest { path: path.clone(), change: None };
        let shown: pb::FileAcl = on_server_of(self, &path, Kind::Acl(show)).await?;
        Ok(Response::new(pb::FileAcl { former_descriptor, ..shown }))
    }

    /// `replaced` tells the audit log what the entries of the directory lose.
    pub(super) async fn propagate(
        &self,
        request: &pb::PropagateAclRequest,
        kind: fn(pb::PropagateAclRequest) -> Kind,
        replaced: &str,
    ) -> Reply<pb::PropagateAclReply> {
        let action = AdminAction::new("propagate acl", request.path.clone()).change(replaced);
        self.audited(action, on_server_of(self, &request.path, kind(request.clone())))
            .await
            .map(Response::new)
    }
}
