//! Files and names about which commands of this node are on their way to the log.

use std::collections::BTreeMap;

use holdfast_proto::types::FileKey;

use crate::state::NameKey;

/// What one command concerns.
#[derive(Default)]
pub struct UnderWay {
    /// The directories whose delegation would cover the command.
    pub above: Vec<FileKey>,
    files: Vec<FileKey>,
    names: Vec<NameKey>,
}

impl UnderWay {
    /// True if there is nothing to end.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.names.is_empty()
    }
}

/// How many commands concern each file and name.
#[derive(Default)]
pub(super) struct Marks {
    files: BTreeMap<FileKey, u32>,
    names: BTreeMap<NameKey, u32>,
}

impl Marks {
    pub fn begin(
        &mut self,
        above: Vec<FileKey>,
        files: Vec<FileKey>,
        names: Vec<NameKey>,
    ) -> UnderWay {
        for file in &files {
            *self.files.entry(*file).or_default() += 1;
        }
        for name in &names {
            *self.names.entry(name.clone()).or_default() += 1;
        }
        UnderWay { above, files, names }
    }

    pub fn end(&mut self, under_way: &UnderWay) {
        for file in &under_way.files {
            end_one(&mut self.files, file);
        }
        for name in &under_way.names {
            end_one(&mut self.names, name);
        }
    }

    pub fn has_file(&self, file: FileKey) -> bool {
        self.files.contains_key(&file)
    }

    pub fn has_name(&self, name: &NameKey) -> bool {
        self.names.contains_key(name)
    }
}

fn end_one<K: Ord>(marks: &mut BTreeMap<K, u32>, key: &K) {
    let Some(count) = marks.get_mut(key) else { return };
    *count -= 1;
    if *count == 0 {
        marks.remove(key);
    }
}
