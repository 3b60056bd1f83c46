//! What a reauthentication changes in a session ([MS-SMB2] 3.3.5.5.2).

use holdfast_cluster::command::ShareEntry;

use super::*;

/// Lets only administrators use the share `data`.
fn reserve_for_administrators(cluster: &SingleNodeCluster) {
    let entry =
        ShareEntry { sid: Sid::administrators(), access: AccessMask::FILE_ALL, denied: false };
    let change = Command::Cluster(ClusterCommand::ChangeShareAccess {
        share: "data".to_owned(),
        entries: vec![entry],
        removed: Vec::new(),
        allow_everyone: false,
    });
    assert_eq!(cluster.apply(change), Outcome::Done);
}

#[tokio::test]
async fn a_dismissed_administrator_loses_the_rights_with_the_next_ticket() {
    let domain_users = Sid::new(5, &[21, 1_813_857_256, 1_820_834_383, ALICE.1, 513]);
    let appointed = DomainSettings { administrators: vec![domain_users], ..Default::default() };
    let (node, cluster) = domain_member(appointed.clone());
    reserve_for_administrators(&cluster);
    let (mut client, _) = log_on(&node, "alice@HF.TEST 600").await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    let session = node.sessions.get(client.session).expect("a session");
    for (settings, is_administrator, status) in [
        (DomainSettings::default(), false, NtStatus::ACCESS_DENIED),
        (appointed, true, NtStatus::OBJECT_NAME_NOT_FOUND),
    ] {
        join_domain(&cluster, settings);
        assert_eq!(
            client.log_on_with_ticket(b"alice@HF.TEST 600", SessionId(0)).await,
            NtStatus::SUCCESS
        );
        assert_eq!(session.token().is_administrator(), is_administrator);
        assert_eq!(client.call(open_request("f")).await.0.status, status);
    }
}

#[tokio::test]
async fn a_user_of_the_cluster_gets_the_current_groups_with_the_password() {
    let (node, cluster) = node();
    let set_groups = |groups| {
        let sid = Some(Sid::new(5, &[21, 1, 2, 3, 1000]));
        let nt_hash = *NtHash::of_password(PASSWORD).expose();
        let settings =
            UserSettings { name: USER.to_owned(), nt_hash, sid, groups, ..Default::default() };
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: true })),
            Outcome::Done
        );
    };
    set_groups(vec![Sid::administrators()]);
    reserve_for_administrators(&cluster);
    let mut client = WireClient::on_share(&node, "data").await;
    set_groups(Vec::new());
    assert_eq!(client.reauthenticate(USER, PASSWORD).await, NtStatus::SUCCESS);
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::ACCESS_DENIED);
    assert_eq!(client.tree_connect("data").await, NtStatus::ACCESS_DENIED);
}
