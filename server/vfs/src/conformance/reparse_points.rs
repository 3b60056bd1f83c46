//! Reparse points.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::fsctl::{ReparsePoint, ReparseTag, SymbolicLink};
use holdfast_proto::types::FileAttributes;

use super::{BY, Bench};
use crate::{Overwrite, Vfs, VfsError};

fn link() -> ReparsePoint {
    let name = "elsewhere".to_owned();
    let link = SymbolicLink { substitute_name: name.clone(), print_name: name, relative: true };
    ReparsePoint::symbolic_link(&link)
}

pub(crate) async fn they_are_told_as_such(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "a", "").await;
    let file = bench.open(&bench.root.child("a", key)).await;
    assert_eq!(file.reparse_point().await, Ok(None));
    file.set_reparse_point(Some(link())).await.unwrap();
    assert_eq!(file.reparse_point().await, Ok(Some(link())));
    // Setting attributes does not change the reparse point.
    file.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.attributes, FileAttributes::HIDDEN | FileAttributes::REPARSE_POINT);
    assert_eq!(stat.reparse_tag, ReparseTag::SYMLINK);
    let listed = bench.open_dir(&bench.root).await.list(None, 10).await.unwrap();
    assert_eq!((listed.entries[0].stat, listed.entries[0].ea_size), (stat, 0));
    let found = bench.vfs.resolve(BY, &bench.root, &["A"]).await.unwrap();
    assert_eq!(found.reparse_point, Some(link()));
    file.set_reparse_point(None).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.attributes, FileAttributes::HIDDEN);
    assert_eq!(stat.reparse_tag, ReparseTag::NONE);
    let found = bench.vfs.resolve(BY, &bench.root, &["a"]).await.unwrap();
    assert_eq!(found.reparse_point, None);
}

pub(crate) async fn what_is_sought_in_one_is_elsewhere(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let above = bench.dir(&bench.root, "above").await;
    let dir = bench.dir(&above, "dir").await;
    bench.open_dir(&dir).await.set_reparse_point(Some(link())).await.unwrap();
    let leads_on = VfsError::ReparsePointInPath { component: 1, point: Some(link()) };
    for path in [&["above", "DIR", "x"][..], &["above", "dir", "x", "y"]] {
        let found = bench.vfs.resolve(BY, &bench.root, path).await;
        assert_eq!(found, Err(leads_on.clone()), "{path:?}");
    }
    let beside = bench.vfs.resolve(BY, &bench.root, &["above", "x"]).await.unwrap();
    assert_eq!(beside.leaf, None);
}

pub(crate) async fn overwriting_makes_an_ordinary_file(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "a", "").await;
    let file = bench.open(&bench.root.child("a", key)).await;
    file.set_reparse_point(Some(link())).await.unwrap();
    let what = Overwrite {
        attributes: FileAttributes::ARCHIVE,
        supersede: false,
        allocation: 0,
        attributes_extended: vec![("E".to_owned(), Bytes::from_static(b"1"))],
        streams_in_use: Vec::new(),
        stable: false,
    };
    file.overwrite(&what).await.unwrap();
    assert_eq!(file.reparse_point().await, Ok(None));
    assert_eq!(file.stat().await.unwrap().attributes, FileAttributes::ARCHIVE);
}
