//! Carries an actor to the node that acts for it.

use holdfast_proto::types::NodeId;

use super::actor::AuditActor;
use crate::pb;

impl AuditActor {
    /// `node` has got the actor's request.
    pub(crate) fn forwarded_by(self, node: NodeId) -> pb::ForwardedActor {
        let AuditActor { uid, pid, user, login_user, client } = self;
        pb::ForwardedActor { uid, pid, user, login_user, client, node: node.0 }
    }

    pub(crate) fn from_forwarded(actor: pb::ForwardedActor) -> AuditActor {
        let pb::ForwardedActor { uid, pid, user, login_user, client, node: _ } = actor;
        AuditActor { uid, pid, user, login_user, client }
    }
}
