//! The application instance for which a client opens a file ([MS-SMB2] 3.3.5.9.13).

use holdfast_cluster::command::{AppInstance, AppInstanceVersion};
use holdfast_proto::msg::create::CreateContexts;
use holdfast_proto::types::Dialect;

/// Reads the application's id. Each context counts only from its dialect on (2.2.13.2.13,
/// 2.2.13.2.15), and a version counts only with an id.
pub(super) fn from_contexts(contexts: &CreateContexts, dialect: Dialect) -> Option<AppInstance> {
    let id = contexts.app_instance_id.filter(|_| dialect >= Dialect::SMB_3_0)?;
    let version = contexts.app_instance_version.filter(|_| dialect >= Dialect::SMB_3_1_1);
    let version =
        version.map(|context| AppInstanceVersion { high: context.high, low: context.low });
    Some(AppInstance { id: id.app_instance_id, version })
}

#[cfg(test)]
mod tests {
    use holdfast_proto::msg::create::{AppInstanceId, AppInstanceVersion as Version};
    use holdfast_proto::types::Guid;

    use super::*;

    #[test]
    fn app_instance_contexts_need_a_dialect_that_has_them() {
        let contexts = CreateContexts {
            app_instance_id: Some(AppInstanceId { app_instance_id: Guid([7; 16]) }),
            app_instance_version: Some(Version { high: 1, low: 2 }),
            ..CreateContexts::default()
        };
        let id = Guid([7; 16]);

        assert_eq!(from_contexts(&contexts, Dialect::SMB_2_1), None);
        assert_eq!(
            from_contexts(&contexts, Dialect::SMB_3_0_2),
            Some(AppInstance { id, version: None })
        );
        let version = Some(AppInstanceVersion { high: 1, low: 2 });
        assert_eq!(from_contexts(&contexts, Dialect::SMB_3_1_1), Some(AppInstance { id, version }));
        let nameless = CreateContexts { app_instance_id: None, ..contexts };
        assert_eq!(from_contexts(&nameless, Dialect::SMB_3_1_1), None);
    }
}
