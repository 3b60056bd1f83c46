//! Reparse points.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::fsctl::{ReparsePoint, ReparseTag, SymbolicLink};
use holdfast_proto::types::FileAttributes;

use super::{ISSUER, TestVolume};
use crate::{OverwriteParams, Vfs, VfsError};

fn link() -> ReparsePoint {
    let name = "elsewhere".to_owned();
    let link = SymbolicLink { substitute_name: name.clone(), print_name: name, relative: true };
    ReparsePoint::symbolic_link(&link)
}

pub(crate) async fn they_are_told_as_such(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    assert_eq!(file.reparse_point().await, Ok(None));
    file.set_reparse_point(Some(link())).await.unwrap();
    assert_eq!(file.reparse_point().await, Ok(Some(link())));
    // Setting attributes does not change the reparse point.
    file.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.attributes, FileAttributes::HIDDEN | FileAttributes::REPARSE_POINT);
    assert_eq!(stat.reparse_tag, ReparseTag::SYMLINK);
    let listed = fixture.open_dir(&fixture.root).await.list(None, 10).await.unwrap();
    assert_eq!((listed.entries[0].stat, listed.entries[0].ea_size), (stat, 0));
    let found = fixture.vfs.resolve(ISSUER, &fixture.root, &["A"]).await.unwrap();
    assert_eq!(found.reparse_point, Some(link()));
    file.set_reparse_point(None).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.attributes, FileAttributes::HIDDEN);
    assert_eq!(stat.reparse_tag, ReparseTag::NONE);
    let found = fixture.vfs.resolve(ISSUER, &fixture.root, &["a"]).await.unwrap();
    assert_eq!(found.reparse_point, None);
}

pub(crate) async fn what_is_sought_in_one_is_elsewhere(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let above = fixture.create_dir(&fixture.root, "above").await;
    let dir = fixture.create_dir(&above, "dir").await;
    fixture.open_dir(&dir).await.set_reparse_point(Some(link())).await.unwrap();
    let expected = VfsError::ReparsePointInPath { component: 1, point: Some(link()) };
    for path in [&["above", "DIR", "x"][..], &["above", "dir", "x", "y"]] {
        let found = fixture.vfs.resolve(ISSUER, &fixture.root, path).await;
        assert_eq!(found, Err(expected.clone()), "{path:?}");
    }
    let beside = fixture.vfs.resolve(ISSUER, &fixture.root, &["above", "x"]).await.unwrap();
    assert_eq!(beside.leaf, None);
}

pub(crate) async fn overwriting_makes_an_ordinary_file(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    file.set_reparse_point(Some(link())).await.unwrap();
    let params = OverwriteParams {
        attributes: FileAttributes::ARCHIVE,
        supersede: false,
        allocation: 0,
        extended_attributes: vec![("E".to_owned(), Bytes::from_static(b"1"))],
        streams_in_use: Vec::new(),
        stable: false,
    };
    file.overwrite(&params).await.unwrap();
    assert_eq!(file.reparse_point().await, Ok(None));
    assert_eq!(file.stat().await.unwrap().attributes, FileAttributes::ARCHIVE);
}
