//! The eviction protocol against a model of Ceph, whose replies have the form of Ceph 16.2.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use holdfast_proto::types::{Incarnation, NodeId};
use serde_json::{Value, json};

use super::connection::{CephCluster, CephRequestError};
use super::*;

const INCARNATION: NodeIncarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(7) };
const ADDRESS: &str = "192.0.2.2:0/2396875680";
const CLIENT: u64 = 4174;
const FAR_FUTURE: &str = "9999-12-23T23:09:19.970585+0000";
/// The global ids of the servers of ranks 0 and 1.
const MDS_GIDS: [u64; 2] = [100, 101];
const STANDBY_GID: u64 = 102;

/// A file system "files" with two ranks, which both have a session of [`CLIENT`], and two data pools.
#[derive(Default)]
struct FakeCeph {
    blocklist: BTreeMap<String, String>,
    blocklist_additions: u64,
    /// A server that never gets a new OSD map.
    mds_with_old_osd_map: Option<u64>,
    /// A server that has the map, and does not close the session.
    mds_keeping_session: Option<u64>,
    rank_1_replays: bool,
    /// The server of rank 0 is dead, and is replaced by [`STANDBY_GID`] once it was sent a command.
    is_rank_0_dead: bool,
    has_standby_taken_over: bool,
    /// Ceph 18.2.0 to 18.2.4.
    prints_infinity: bool,
    /// A pool whose OSDs do not answer.
    failing_pool: Option<i64>,
    may_not_blocklist: bool,
    /// Each pool that was reached, with the number of objects, and of blocklist entries at that time.
    probed_pools: BTreeSet<(i64, usize, usize)>,
}

fn request_error(kind: ErrorKind) -> CephRequestError {
    CephRequestError { kind, message: kind.to_string() }
}

#[async_trait]
impl CephCluster for Mutex<FakeCeph> {
    async fn monitor_command(&self, command: Value) -> Result<String, CephRequestError> {
        let mut ceph = self.lock();
        let reply = match command["prefix"].as_str().unwrap() {
            "fsid" => json!({"fsid": "cluster"}),
            "osd stat" => json!({"epoch": 12 + ceph.blocklist_additions}),
            "osd pool ls" if ceph.prints_infinity => {
                let pool = |id| {
                    format!(
                        r#"{{"pool_id":{id},"pg_num":8,"object_hash":2,"read_balance":{{"score_acting":inf}}}}"#
                    )
                };
                return Ok(format!("[{},{}]", pool(2), pool(3)));
            }
            "osd pool ls" => json!([
                {"pool_id": 1, "pg_num": 8, "object_hash": 2},
                {"pool_id": 2, "pg_num": 32, "object_hash": 2},
                {"pool_id": 3, "pg_num": 100, "object_hash": 2},
            ]),
            "fs get" if command["fs_name"] != "files" => {
                return Err(request_error(ErrorKind::NotFound));
            }
            "fs get" => json!({"mdsmap": {"in": [0, 1], "data_pools": [2, 3], "info": {
                "gid_099": {"gid": 99, "rank": 0, "state": "up:standby-replay"},
                "gid_100": {"gid": if ceph.has_standby_taken_over { STANDBY_GID } else { 100 }, "rank": 0, "state": "up:active"},
                "gid_101": {"gid": 101, "rank": 1, "state": if ceph.rank_1_replays { "up:replay" } else { "up:active" }},
            }}}),
            "osd blocklist ls" => {
                let entries = ceph
                    .blocklist
                    .iter()
                    .map(|(addr, until)| json!({"addr": addr, "until": until}));
                return Ok(format!("{}[]", Value::from_iter(entries)));
            }
            "osd blocklist" if ceph.may_not_blocklist => {
                return Err(request_error(ErrorKind::PermissionDenied));
            }
            "osd blocklist" if command["addr"] == "no-address" => {
                return Err(request_error(ErrorKind::InvalidInput));
            }
            "osd blocklist" => {
                assert_eq!(command["expire"], BLOCKLIST_LIFETIME.as_secs_f64());
                ceph.blocklist_additions += 1;
                let address = command["addr"].as_str().unwrap().to_owned();
                ceph.blocklist.entry(address).or_insert_with(|| FAR_FUTURE.to_owned());
                return Ok(String::new());
            }
            other => panic!("unexpected command {other}"),
        };
        Ok(reply.to_string())
    }

    async fn mds_command(&self, mds_gid: u64, command: Value) -> Result<String, CephRequestError> {
        assert!(MDS_GIDS.contains(&mds_gid) || mds_gid == STANDBY_GID);
        if mds_gid == MDS_GIDS[0] && self.lock().is_rank_0_dead {
            self.lock().has_standby_taken_over = true;
            return std::future::pending().await;
        }
        let ceph = self.lock();
        let epoch = if ceph.mds_with_old_osd_map == Some(mds_gid) {
            12
        } else {
            12 + ceph.blocklist_additions
        };
        let has_session =
            ceph.mds_keeping_session == Some(mds_gid) || !ceph.blocklist.contains_key(ADDRESS);
        let session =
            json!({"id": CLIENT, "state": "open", "inst": format!("client.{CLIENT} v1:{ADDRESS}")});
        let reply = match command["prefix"].as_str().unwrap() {
            "status" => json!({"osdmap_epoch": epoch}),
            "session ls" => Value::from_iter(has_session.then_some(session)),
            other => panic!("unexpected command {other}"),
        };
        Ok(reply.to_string())
    }

    async fn probe_objects(&self, pool: i64, names: Vec<String>) -> Result<(), CephRequestError> {
        let mut ceph = self.lock();
        if ceph.failing_pool == Some(pool) {
            return Err(request_error(ErrorKind::TimedOut));
        }
        let entries = ceph.blocklist.len();
        ceph.probed_pools.insert((pool, names.len(), entries));
        Ok(())
    }

    async fn client_option(&self, _name: &'static str) -> Result<String, CephRequestError> {
        Ok("false".to_owned())
    }
}

fn fencer_of(ceph: FakeCeph, name: &str) -> (CephFsFencer, Arc<Mutex<FakeCeph>>) {
    let ceph = Arc::new(Mutex::new(ceph));
    let file_system = CephFileSystem { cluster: ceph.clone(), name: name.to_owned() };
    let volumes = [(VolumeId(1), "/nowhere".into())].into();
    let context = FenceContext { volumes, ..FenceContext::for_tests() };
    // The model never makes a caller wait, so that only an eviction that cannot succeed meets this limit.
    (CephFsFencer::with_file_system(file_system, Duration::from_millis(300), context), ceph)
}

fn client() -> StorageClient {
    let file_system = "cluster/files".to_owned();
    StorageClient { volume: VolumeId(1), file_system, id: CLIENT, address: ADDRESS.to_owned() }
}

fn identity(client: StorageClient) -> NodeIdentity {
    NodeIdentity { storage_clients: vec![client], ..NodeIdentity::default() }
}

#[tokio::test]
async fn an_eviction_blocklists_one_instance_and_reaches_every_placement_group() {
    let (fencer, ceph) = fencer_of(FakeCeph::default(), "files");
    let session = fencer.file_system.find_session(CLIENT).await.unwrap().unwrap();
    assert_eq!(fencer.file_system.storage_client(VolumeId(1), &session).await, Ok(client()));
    for _ in 0..2 {
        fencer.fence(INCARNATION, &identity(client())).await.unwrap();
    }
    let ceph = ceph.lock();
    assert_eq!(Vec::from_iter(ceph.blocklist.keys()), [ADDRESS]);
    assert_eq!(ceph.blocklist_additions, 1, "a repeated fence makes no new OSD map");
    assert_eq!(ceph.probed_pools, [(2, 32, 1), (3, 128, 1)].into());
    assert_eq!(fencer.context.history.records()[0].incarnation, INCARNATION);
}

#[tokio::test]
async fn an_eviction_that_is_not_sure_is_no_proof() {
    let one_hour = [(ADDRESS.to_owned(), "2001-01-01T01:00:00.000000+0000".to_owned())].into();
    let cases = [
        (
            FakeCeph { mds_with_old_osd_map: Some(MDS_GIDS[1]), ..FakeCeph::default() },
            "has not answered",
        ),
        (
            FakeCeph { mds_keeping_session: Some(MDS_GIDS[1]), ..FakeCeph::default() },
            "has not answered",
        ),
        (FakeCeph { rank_1_replays: true, ..FakeCeph::default() }, "rank 1 of the file system"),
        (FakeCeph { failing_pool: Some(3), ..FakeCeph::default() }, "timed out"),
        (FakeCeph { may_not_blocklist: true, ..FakeCeph::default() }, "permission denied"),
        (
            FakeCeph { blocklist: one_hour, ..FakeCeph::default() },
            "ceph osd blocklist rm 192.0.2.2:0/",
        ),
    ];
    for (ceph, expected) in cases {
        let (fencer, _) = fencer_of(ceph, "files");
        let error = fencer.fence(INCARNATION, &identity(client())).await.unwrap_err();
        assert!(
            matches!(&error, FenceError::NoProof(_, reason) if reason.contains(expected)),
            "{error}"
        );
        assert!(fencer.context.history.records().is_empty());
    }
}

#[tokio::test]
async fn an_attempt_ends_when_its_metadata_server_is_replaced() {
    let (mut fencer, _) =
        fencer_of(FakeCeph { is_rank_0_dead: true, ..FakeCeph::default() }, "files");
    fencer.timeout = Duration::from_secs(30);
    let error = fencer.fence(INCARNATION, &identity(client())).await.unwrap_err();
    assert!(error.to_string().contains("server 100 was replaced"), "{error}");
    fencer.fence(INCARNATION, &identity(client())).await.unwrap();
}

#[tokio::test]
async fn a_bare_inf_in_the_list_of_pools_does_not_prevent_the_proof() {
    let (fencer, ceph) =
        fencer_of(FakeCeph { prints_infinity: true, ..FakeCeph::default() }, "files");
    fencer.fence(INCARNATION, &identity(client())).await.unwrap();
    assert_eq!(ceph.lock().probed_pools, [(2, 8, 1), (3, 8, 1)].into());
}

#[tokio::test]
async fn nothing_is_blocklisted_but_the_recorded_client_of_another_mount() {
    let whole_host = StorageClient { address: "192.0.2.2:0/0".to_owned(), ..client() };
    let other_cluster = StorageClient { file_system: "other/files".to_owned(), ..client() };
    let other_volume = StorageClient { volume: VolumeId(2), ..client() };
    let (fencer, ceph) = fencer_of(FakeCeph::default(), "files");
    for wrong in [whole_host, other_cluster, other_volume] {
        assert!(fencer.fence(INCARNATION, &identity(wrong)).await.is_err());
    }
    fencer.register_own_client(client());
    let error = fencer.fence(INCARNATION, &identity(client())).await.unwrap_err();
    assert!(error.to_string().contains("shares this node's mount"), "{error}");
    assert!(ceph.lock().blocklist.is_empty());
}

#[tokio::test]
async fn a_fence_that_cannot_work_is_reported_without_changing_anything() {
    let (fencer, ceph) = fencer_of(FakeCeph::default(), "files");
    fencer.file_system.check_permissions().await.unwrap();
    assert_eq!(ceph.lock().blocklist_additions, 0);
    fencer.prepare(INCARNATION, &NodeIdentity::default());
    let problem = fencer.check().await.unwrap_err().to_string();
    assert!(problem.starts_with("node 2 cannot be fenced: it has recorded no"), "{problem}");

    let (fencer, _) = fencer_of(FakeCeph::default(), "typo");
    assert!(fencer.check().await.unwrap_err().to_string().contains("no file system \"typo\""));
    let (fencer, _) =
        fencer_of(FakeCeph { may_not_blocklist: true, ..FakeCeph::default() }, "files");
    assert!(fencer.check().await.unwrap_err().to_string().contains("permission denied"));
}

#[test]
fn a_mount_whose_client_comes_back_by_itself_is_refused() {
    let check = |line: &str| check_mount_entry(&MountTable::parse_fstab(line), Path::new("/srv/v"));
    assert_eq!(check(":/ /srv/v ceph name=x,recover_session=no"), Ok(()));
    assert_eq!(check("none /srv/v fuse.ceph ceph.client_reconnect_stale=false"), Ok(()));
    assert!(matches!(check(":/ /srv ceph rw"), Err(UnusableMount::Broken(_))));
    for line in [
        ":/ /srv/v ceph name=x,recover_session=clean",
        "none /srv/v fuse.ceph ceph.client_reconnect_stale=true",
        "server:/ /srv/v nfs4 rw",
    ] {
        assert!(matches!(check(line), Err(UnusableMount::Other(_))), "{line}");
    }
}
