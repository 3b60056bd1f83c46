//! The trees of files that clients copy. They are the same in every run.

use std::fs;
use std::path::Path;

use anyhow::{anyhow, ensure};

use crate::random::SeededRandom;

/// The ending of every file's name, by which listings are counted.
pub const FILE_SUFFIX: &str = ".dat";
/// Sizes of files are spread evenly over these powers of two, so that the median is 4 KiB.
const SIZE_EXPONENTS: [u64; 2] = [8, 15];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TreeShape {
    /// 150 directories with 8 files each, like source code.
    Project,
    /// 600 directories with one file each, in which each directory has only two below it.
    Deep,
    /// 4 directories with 300 files each, like photographs.
    Flat,
}

pub struct TreeDirectory {
    pub name: String,
    pub files: Vec<TreeFile>,
    pub subdirectories: Vec<TreeDirectory>,
}

pub struct TreeFile {
    pub name: String,
    seed: u64,
    size: usize,
}

struct TreeDimensions {
    directories: u64,
    subdirectories_each: u64,
    files_each: u64,
}

impl TreeShape {
    /// The root of a tree with `scale` times as many directories.
    pub fn generate(self, scale: u64) -> TreeDirectory {
        let mut dimensions = match self {
            TreeShape::Project => {
                TreeDimensions { directories: 150, subdirectories_each: 5, files_each: 8 }
            }
            TreeShape::Deep => {
                TreeDimensions { directories: 600, subdirectories_each: 2, files_each: 1 }
            }
            TreeShape::Flat => {
                TreeDimensions { directories: 4, subdirectories_each: 64, files_each: 300 }
            }
        };
        dimensions.directories *= scale;
        dimensions.directory(0)
    }
}

impl TreeDimensions {
    /// Directories are numbered level by level, as in a heap.
    fn directory(&self, number: u64) -> TreeDirectory {
        let first_child = number * self.subdirectories_each + 1;
        let children = first_child..(first_child + self.subdirectories_each).min(self.directories);
        let first_file = number * self.files_each;
        TreeDirectory {
            name: format!("directory-{number}"),
            files: (first_file..first_file + self.files_each).map(TreeFile::numbered).collect(),
            subdirectories: children.map(|child| self.directory(child)).collect(),
        }
    }
}

impl TreeFile {
    fn numbered(number: u64) -> TreeFile {
        let mut random = SeededRandom::new(number);
        let [least, most] = SIZE_EXPONENTS;
        let power = 1 << random.between(least, most);
        let size = (power + random.below(power)) as usize;
        TreeFile { name: format!("file-{number}{FILE_SUFFIX}"), seed: number, size }
    }

    /// Less than 64 KiB, which one READ or WRITE carries with one credit.
    pub fn content(&self) -> Vec<u8> {
        let mut content = vec![0; self.size];
        SeededRandom::new(self.seed).fill(&mut content);
        content
    }
}

impl TreeDirectory {
    pub fn with_one_file() -> TreeDirectory {
        TreeDimensions { directories: 1, subdirectories_each: 0, files_each: 1 }.directory(0)
    }

    pub fn file_count(&self) -> usize {
        self.files.len() + self.subdirectories.iter().map(TreeDirectory::file_count).sum::<usize>()
    }

    /// Files and directories, with this one.
    pub fn item_count(&self) -> usize {
        1 + self.files.len()
            + self.subdirectories.iter().map(TreeDirectory::item_count).sum::<usize>()
    }

    /// Creates the directory `path` with this one's content.
    pub fn write_to(&self, path: &Path) -> anyhow::Result<()> {
        fs::create_dir(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        for file in &self.files {
            fs::write(path.join(&file.name), file.content())?;
        }
        self.subdirectories.iter().try_for_each(|below| below.write_to(&path.join(&below.name)))
    }

    /// Fails unless the directory `path` has all that this one has.
    pub fn check_copy(&self, path: &Path) -> anyhow::Result<()> {
        for file in &self.files {
            let copy = path.join(&file.name);
            let content =
                fs::read(&copy).map_err(|error| anyhow!("{}: {error}", copy.display()))?;
            ensure!(content == file.content(), "{} has a wrong content", copy.display());
        }
        self.subdirectories.iter().try_for_each(|below| below.check_copy(&path.join(&below.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_grows_with_its_scale() {
        let project = TreeShape::Project.generate(1);
        assert_eq!([project.file_count(), project.item_count()], [1_200, 1_350]);
        assert_eq!(TreeShape::Deep.generate(10).item_count(), 12_000);
        assert!(project.files.iter().all(|file| file.content().len() < 1 << 16));
    }
}
