//! What the store keeps through power cuts, how large it gets, and what older versions stored.

use std::fs;

use super::*;
use crate::disk::sim::SimRandom;
use crate::kv::tests::{put, value};
use tempfile::TempDir;

fn size_of(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let size = |path: PathBuf| match path.is_dir() {
        true => size_of(&path),
        false => path.metadata().unwrap().len(),
    };
    entries.map(size).sum()
}

#[tokio::test]
async fn the_directory_is_bounded_however_often_values_change() {
    let scratch = TempDir::new().unwrap();
    let kv = SledStore::open(scratch.path()).await.unwrap();
    let stays = value(1, 500);
    kv.write(put("stays", &stays)).await.unwrap();
    for round in 0..60 {
        kv.write(put("large", &value(round, 300_000))).await.unwrap();
        let many = (0..40).map(|key| (vec![b's', key], Some(value(round, 700)))).collect();
        kv.write(many).await.unwrap();
        kv.flush().await.unwrap();
        let size = size_of(scratch.path());
        assert!(size < 2_000_000, "{size} bytes after round {round}");
    }
    assert_eq!(kv.get(b"stays").await.unwrap(), Some(stays));
    assert_eq!(kv.get(b"large").await.unwrap(), Some(value(59, 300_000)));
    drop(kv);
    let kv = SledStore::open(scratch.path()).await.unwrap();
    assert_eq!(kv.get(&[b's', 39]).await.unwrap(), Some(value(59, 700)));
}

/// Loses half of the sectors of a file that were not durable, and perhaps its new length.
fn tear(file: &Path, durable: &[u8], random: &mut SimRandom) {
    let mut data = fs::read(file).unwrap();
    for start in (0..data.len()).step_by(512).filter(|_| random.below(2) == 0) {
        let end = data.len().min(start + 512);
        let kept = durable.len().clamp(start, end);
        data[kept..end].fill(0);
        if start < kept {
            data[start..kept].copy_from_slice(&durable[start..kept]);
        }
    }
    let length = durable.len() as u64 + random.below((data.len() - durable.len()) as u64 + 1);
    if random.below(2) == 0 {
        data.truncate(length as usize);
    }
    fs::write(file, data).unwrap();
}

#[tokio::test]
async fn what_was_flushed_survives_a_torn_database() {
    let scratch = TempDir::new().unwrap();
    let path = scratch.path();
    let mut random = SimRandom::new(7);
    for round in 0..12 {
        let kv = SledStore::open(path).await.unwrap();
        for number in 0..random.below(40) {
            let key = format!("key{}", random.below(30));
            kv.write(put(&key, &value(number, 900))).await.unwrap();
        }
        kv.write(put("round", &value(round, 100))).await.unwrap();
        kv.flush().await.unwrap();
        let file = kv.inner.state.read().database.data_path(path);
        let durable = fs::read(&file).unwrap();
        for number in 0..random.below(30) {
            let key = format!("later{}", random.below(30));
            kv.write(put(&key, &value(number, 900))).await.unwrap();
        }
        let is_newest = kv.inner.state.read().database.data_path(path) == file;
        drop(kv);
        if is_newest {
            tear(&file, &durable, &mut random);
        }
        let kv = SledStore::open(path).await.unwrap();
        assert_eq!(kv.get(b"round").await.unwrap(), Some(value(round, 100)), "round {round}");
    }
}

/// Stores values as the first released version did.
fn store_as_released(path: &Path, values: &[(&str, Bytes)]) {
    let db = sled::Config::new().path(path).flush_every_ms(None).open().unwrap();
    for (number, (key, value)) in (3u64..).zip(values) {
        let crc = checksum(key.as_bytes(), value).to_le_bytes();
        let record = if value.len() <= 3072 {
            [&crc[..], &[0], value].concat()
        } else {
            for (at, piece) in (0u32..).zip(value.chunks(3072)) {
                let name = [&b"p"[..], &number.to_be_bytes(), &at.to_be_bytes()].concat();
                db.insert(name, piece).unwrap();
            }
            let length = value.len() as u64;
            [&crc[..], &[1], &number.to_le_bytes(), &length.to_le_bytes()].concat()
        };
        db.insert([b"v", key.as_bytes()].concat(), record).unwrap();
    }
    db.flush().unwrap();
    drop(db);
    // sled's background threads keep the file locked until they have finished.
    File::open(path.join("db")).unwrap().lock().unwrap();
}

#[tokio::test]
async fn values_of_the_first_version_are_imported() {
    let scratch = TempDir::new().unwrap();
    let values = [
        ("folder", value(1, 200)),
        ("snapshot/0/1", value(2, 262_144)),
        ("snapshot/0/2", value(3, 3073)),
        ("snapshot/current", Bytes::new()),
        ("between", value(4, 2000)),
    ];
    store_as_released(scratch.path(), &values);
    // A start that found no space, or a power cut, left this behind.
    fs::write(scratch.path().join("snap.FFFFFFFFFFFFFFFF.generating"), "").unwrap();
    for _ in 0..2 {
        let kv = SledStore::open(scratch.path()).await.unwrap();
        kv.drop_legacy_format().await.unwrap();
        for (key, value) in &values {
            assert_eq!(kv.get(key.as_bytes()).await.unwrap().as_ref(), Some(value), "{key}");
        }
        let names = fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        assert!(names[1].starts_with("database-"), "{names:?}");
        assert!(names.len() == 3 && names[0] == "conf" && names[2] == "values", "{names:?}");
    }
    let older = sled::Config::new().path(scratch.path()).flush_every_ms(None).open();
    let reason = older.expect_err("the first version begins no empty store").to_string();
    assert!(reason.contains("created using pagecache version 1.0"), "{reason}");
}

#[tokio::test]
async fn the_store_of_the_first_version_gets_each_change_until_it_is_dropped() {
    let scratch = TempDir::new().unwrap();
    let path = scratch.path();
    store_as_released(path, &[("kept", value(1, 10_000)), ("large", value(2, 10_000))]);
    let kv = SledStore::open(path).await.unwrap();
    kv.write(put("large", &value(3, 20_000))).await.unwrap();
    kv.write(put("small", &value(4, 10))).await.unwrap();
    kv.write(put("removed", &value(5, 10_000))).await.unwrap();
    kv.write(vec![(b"removed".to_vec(), None)]).await.unwrap();
    kv.flush().await.unwrap();
    drop(kv);
    File::open(path.join("db")).unwrap().lock().unwrap();

    // Each start reads only the store of the first version, which that program may have changed.
    fs::remove_dir_all(path.join("values")).unwrap();
    let kv = SledStore::open(path).await.unwrap();
    let expected =
        [("kept", value(1, 10_000)), ("large", value(3, 20_000)), ("small", value(4, 10))];
    let expected = expected.map(|(key, value)| (key.as_bytes().to_vec(), value));
    assert_eq!(kv.range(b"a", b"z").await.unwrap(), expected);
}

#[tokio::test]
async fn an_interrupted_start_is_repeated() {
    let scratch = TempDir::new().unwrap();
    let path = scratch.path();
    let kv = SledStore::open(path).await.unwrap();
    kv.write(put("a", &value(1, 10))).await.unwrap();
    kv.write(put("b", &value(1, 10_000))).await.unwrap();
    kv.flush().await.unwrap();
    drop(kv);
    for unfinished in ["database-7", "database-8", "reading"] {
        fs::create_dir(path.join(unfinished)).unwrap();
        fs::write(path.join(unfinished).join("db"), "?").unwrap();
    }
    fs::write(path.join("database-8/complete"), "").unwrap();
    fs::write(path.join("values/9"), "nobody knows of it").unwrap();
    let kv = SledStore::open(path).await.unwrap();
    assert_eq!(kv.get(b"a").await.unwrap(), Some(value(1, 10)));
    assert_eq!(kv.get(b"b").await.unwrap(), Some(value(1, 10_000)));
    assert_eq!(fs::read_dir(path.join("values")).unwrap().count(), 1);
    fs::write(path.join("values").join("0"), value(2, 10_000)).unwrap();
    assert_eq!(kv.get(b"b").await.unwrap_err().kind(), io::ErrorKind::InvalidData);
}
