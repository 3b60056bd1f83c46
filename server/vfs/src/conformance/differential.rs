//! Differential test: the same operations must have the same results on two volumes. The sequence
//! is drawn from a seed. Keys are compared by the order in which their objects were created.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileKey};

use super::{ISSUER, TestVolume, entry_ref};
use crate::{
    CreateParams, DirRef, FileKind, FileRef, IntentMarker, OpenAccess, RenameMode, Vfs, VfsError,
    VfsResult,
};

/// Names that are equal except for case, some with letters that are difficult to fold.
const NAMES: [&str; 9] = ["a", "A", "b", "straße", "STRASSE", "ü", "Ü", "ı", "I"];

/// One volume, with all objects that were created in it. An index denotes the same object in every volume under test.
struct VolumeUnderTest {
    fixture: TestVolume,
    /// Keys in the order of creation; the root is the first.
    keys: Vec<FileKey>,
    /// Directories, with the paths at which they were created.
    dirs: Vec<DirRef>,
}

/// One operation, drawn once for all volumes.
#[derive(Clone, Debug)]
enum TestStep {
    Create { dir: usize, name: &'static str, kind: FileKind },
    Staged { dir: usize, name: &'static str, marker: u128 },
    FindMark { dir: usize, name: &'static str },
    Lookup { dir: usize, name: &'static str },
    Write { dir: usize, name: &'static str, offset: u64, len: usize },
    Resize { dir: usize, name: &'static str, len: u64 },
    Attributes { dir: usize, name: &'static str, bits: u32 },
    Rename { dir: usize, name: &'static str, to: usize, new: &'static str, replace: bool },
    Remove { dir: usize, name: &'static str },
    List { dir: usize, after: Option<&'static str>, limit: usize },
}

/// Runs the first `steps` steps of the sequence for `seed` on all volumes.
pub(crate) async fn assert_same_results(volumes: Vec<Arc<dyn Vfs>>, seed: u64, steps: usize) {
    let mut generator = StepGenerator(seed | 1);
    let mut subjects = Vec::new();
    for vfs in volumes {
        let fixture = TestVolume::new(vfs).await;
        subjects.push(VolumeUnderTest {
            keys: vec![fixture.root.key],
            dirs: vec![fixture.root.clone()],
            fixture,
        });
    }
    let mut history = Vec::new();
    for _ in 0..steps {
        let step = generator.step(subjects[0].dirs.len());
        history.push(step.clone());
        let mut results = Vec::new();
        for subject in &mut subjects {
            results.push(subject.run(&step).await);
        }
        let first = &results[0];
        assert!(results.iter().all(|result| result == first), "{results:#?} after {history:#?}");
    }
}

struct StepGenerator(u64);

impl StepGenerator {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 33) as usize % bound
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len())]
    }

    fn step(&mut self, dirs: usize) -> TestStep {
        let dir = self.below(dirs);
        let name = self.name();
        match self.below(12) {
            0 | 1 => TestStep::Create { dir, name, kind: FileKind::File },
            2 => TestStep::Create { dir, name, kind: FileKind::Directory },
            3 => TestStep::Staged { dir, name, marker: self.below(4) as u128 },
            4 => TestStep::FindMark { dir, name },
            5 => TestStep::Lookup { dir, name },
            6 => TestStep::Write {
                dir,
                name,
                offset: self.below(9000) as u64,
                len: self.below(5000),
            },
            7 => TestStep::Resize { dir, name, len: self.below(9000) as u64 },
            8 => TestStep::Attributes { dir, name, bits: self.below(0x4000) as u32 },
            9 => {
                let to = self.below(dirs);
                let new = self.name();
                TestStep::Rename { dir, name, to, new, replace: self.below(2) == 0 }
            }
            10 => TestStep::Remove { dir, name },
            _ => {
                let after = (self.below(2) == 0).then_some(name);
                TestStep::List { dir, after, limit: 1 + self.below(5) }
            }
        }
    }
}

impl VolumeUnderTest {
    /// Runs one step, and describes its result in a form that does not depend on the volume.
    async fn run(&mut self, step: &TestStep) -> String {
        match step {
            TestStep::Create { dir, name, kind } => {
                let new = CreateParams::new(*kind, FileAttributes::ARCHIVE);
                let dir = self.dirs[*dir].clone();
                let created = self.fixture.vfs.create_exclusive(ISSUER, &dir, name, &new).await;
                if let Ok(key) = created {
                    self.keys.push(key);
                    if *kind == FileKind::Directory {
                        self.dirs.push(dir.child_dir(name, key));
                    }
                }
                self.describe(created.map(|key| self.index(key)))
            }
            TestStep::Staged { dir, name, marker } => {
                self.staged(*dir, name, IntentMarker(*marker)).await
            }
            TestStep::FindMark { dir, name } => {
                let found = self.fixture.vfs.find_marker(ISSUER, &self.dirs[*dir], name).await;
                self.describe(
                    found.map(|found| found.map(|m| (m.marker, self.index(m.key), m.kind))),
                )
            }
            TestStep::Lookup { dir, name } => {
                let found = self.fixture.vfs.lookup(ISSUER, &self.dirs[*dir], name).await;
                self.describe(found.map(|found| {
                    found.map(|e| (e.name, self.index(e.stat.key), e.stat.len, e.stat.attributes))
                }))
            }
            TestStep::Rename { dir, name, to, new, replace } => {
                self.rename(*dir, name, *to, new, *replace).await
            }
            TestStep::Remove { dir, name } => {
                let dir = &self.dirs[*dir];
                let key = self.exact(dir, name).await.map_or(self.keys[0], |found| found.key);
                let removed = self.fixture.vfs.remove(ISSUER, entry_ref(dir, name, key)).await;
                self.describe(removed)
            }
            TestStep::List { dir, after, limit } => {
                let location = self.dirs[*dir].file_ref();
                let listing =
                    match self.fixture.vfs.open(ISSUER, &location, OpenAccess::METADATA).await {
                        Ok(open) => open.list(*after, *limit).await,
                        Err(failure) => Err(failure),
                    };
                self.describe(listing.map(|listing| {
                    let entries = listing.entries.into_iter();
                    let all: Vec<_> = entries.map(|e| (self.index(e.stat.key), e.name)).collect();
                    (all, listing.is_at_end)
                }))
            }
            TestStep::Write { dir, name, .. }
            | TestStep::Resize { dir, name, .. }
            | TestStep::Attributes { dir, name, .. } => {
                match self.exact(&self.dirs[*dir], name).await {
                    Some(location) => self.change(&location, step).await,
                    None => "nothing there".to_owned(),
                }
            }
        }
    }

    async fn staged(&mut self, dir: usize, name: &str, marker: IntentMarker) -> String {
        let new = CreateParams::new(FileKind::File, FileAttributes::HIDDEN);
        let dir = self.dirs[dir].clone();
        let staged =
            self.fixture.vfs.stage(ISSUER, marker, &self.fixture.root, &new).await.unwrap();
        self.keys.push(staged.key);
        let placed = self.fixture.vfs.publish_staged(ISSUER, &staged, &dir, name).await;
        let still_staged = self.fixture.vfs.staged_markers(ISSUER, 10).await;
        self.describe(placed.map(|file| self.index(file.key))) + &self.describe(still_staged)
    }

    async fn rename(&self, dir: usize, name: &str, to: usize, new: &str, replace: bool) -> String {
        let dir = &self.dirs[dir];
        let to = &self.dirs[to];
        let key = self.exact(dir, name).await.map_or(self.keys[0], |found| found.key);
        let target = self.exact(to, new).await;
        let mode = match target {
            Some(target) if replace => RenameMode::Replace(target.key),
            _ => RenameMode::NeverReplace,
        };
        let renamed =
            self.fixture.vfs.rename(ISSUER, entry_ref(dir, name, key), to, new, mode).await;
        self.describe(renamed)
    }

    /// Opens the object at `location`, changes it, and describes its new state.
    async fn change(&self, location: &FileRef, step: &TestStep) -> String {
        let file = match self.fixture.vfs.open(ISSUER, location, OpenAccess::READ_WRITE).await {
            Ok(file) => file,
            Err(failure) => return self.describe::<()>(Err(failure)),
        };
        let changed = match step {
            TestStep::Write { offset, len, .. } => {
                let data = Bytes::from(vec![*len as u8; *len]);
                file.write_at(*offset, data, len % 7 == 0).await
            }
            TestStep::Resize { len, .. } if len % 2 == 0 => file.allocate(*len).await,
            TestStep::Resize { len, .. } => file.set_len(*len).await,
            TestStep::Attributes { bits, .. } => file.set_attributes(FileAttributes(*bits)).await,
            _ => unreachable!("only changes come here"),
        };
        let stat = file.stat().await.unwrap();
        let data = file.read_at(0, 20_000).await.unwrap();
        self.describe(changed.map(|()| (stat.len, stat.attributes, data)))
    }

    /// Path and key of the object with exactly this name.
    async fn exact(&self, dir: &DirRef, name: &str) -> Option<FileRef> {
        let found = self.fixture.vfs.lookup(ISSUER, dir, name).await.ok()??;
        (found.name == name).then(|| dir.child(name, found.stat.key))
    }

    fn index(&self, key: FileKey) -> usize {
        self.keys.iter().position(|known| *known == key).expect("every key is recorded at creation")
    }

    fn describe<T: Debug>(&self, result: VfsResult<T>) -> String {
        match result {
            Ok(done) => format!("{done:?}"),
            Err(VfsError::Replaced { expected, found }) => {
                let found = found.map(|found| self.index(found));
                format!("not {} but {found:?}", self.index(expected))
            }
            Err(failure) => format!("{failure:?}"),
        }
    }
}
