//! Kills a node in the middle of an upload.

use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Result, ensure};
use serde_json::Value;
use smb::{Client, ClientConfig, ConnectionConfig, FileCreateArgs, UncPath, WriteAt};

const CHUNK_BYTES: usize = 64 << 10;

/// Three nodes. They end with the pipe to `process`: when this is dropped, or the test's process dies.
struct Cluster {
    process: Child,
    info: Value,
}

impl Cluster {
    fn start() -> Result<Cluster> {
        let directory = tempfile::tempdir()?;
        let info_file = directory.path().join("cluster.json");
        let mut process = Command::new(env::var_os("HOLDFAST_BIN").unwrap_or("holdfast".into()))
            .args(["dev", "--smb-port", "0", "--stop-on-eof", "--info-file"])
            .arg(&info_file)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        while !info_file.exists() {
            ensure!(process.try_wait()?.is_none(), "the cluster does not start");
            thread::sleep(Duration::from_millis(20));
        }
        Ok(Cluster { process, info: serde_json::from_slice(&fs::read(info_file)?)? })
    }

    fn field(&self, name: &str) -> &str {
        self.info[name].as_str().expect("a field of the info file")
    }

    fn post(&self, route: &str) -> Result<Value> {
        let response = ureq::post(format!("{}{route}", self.field("control"))).send_empty()?;
        Ok(serde_json::from_reader(response.into_body().into_reader())?)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Closes the pipe first.
        self.process.wait().expect("the end of the cluster");
    }
}

/// The code under test. Its library does not reconnect, so it begins anew.
async fn upload(cluster: &Cluster, name: &str, data: &[u8]) -> Result<()> {
    match upload_once(cluster, name, data).await {
        Err(_) => upload_once(cluster, name, data).await,
        done => done,
    }
}

async fn upload_once(cluster: &Cluster, name: &str, data: &[u8]) -> Result<()> {
    let port = cluster.info["port"].as_u64().map(u16::try_from).transpose()?;
    let connection = ConnectionConfig { port, ..Default::default() };
    let client = Client::new(ClientConfig { connection, ..Default::default() });
    let share = UncPath::new(cluster.field("address"))?.with_share(cluster.field("share"))?;
    client.share_connect(&share, cluster.field("user"), cluster.field("password").into()).await?;
    let overwrite = FileCreateArgs::make_overwrite(Default::default(), Default::default());
    let file = client.create_file(&share.with_path(name), &overwrite).await?.unwrap_file();
    for (index, chunk) in data.chunks(CHUNK_BYTES).enumerate() {
        file.write_at(chunk, (index * CHUNK_BYTES) as u64).await?;
    }
    Ok(file.close().await?)
}

#[tokio::test]
async fn an_upload_survives_the_crash_of_its_node() -> Result<()> {
    let cluster = Cluster::start()?;
    let data: Vec<u8> = (0..251).cycle().take(8 * CHUNK_BYTES).collect();
    cluster.post("faults/crash?on=write:3")?;

    upload(&cluster, "report.bin", &data).await?;

    ensure!(cluster.post("heal")?["cancelled_faults"][0].is_null(), "the fault has not come");
    let stored = fs::read(format!("{}/report.bin", cluster.field("files")))?;
    ensure!(stored == data, "the file has other content");
    Ok(())
}
