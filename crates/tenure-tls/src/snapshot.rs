//! Reads files once, so that the bytes that are compared are also the bytes that are parsed.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

/// A file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} {why}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// The reason, worded to follow the file's name.
    pub why: String,
}

impl FileError {
    /// An error about this file.
    pub fn new(path: &Path, why: impl Into<String>) -> Self {
        Self { path: path.to_owned(), why: why.into() }
    }
}

/// The contents of some files at one moment.
pub struct Snapshot(BTreeMap<PathBuf, io::Result<Vec<u8>>>);

/// Omits the contents, which may be secret.
impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl Snapshot {
    /// Reads the files. One that cannot be read fails only when it is used.
    pub fn read(paths: impl IntoIterator<Item: AsRef<Path>>) -> Self {
        Self(paths.into_iter().map(|path| (path.as_ref().to_owned(), fs::read(path))).collect())
    }

    /// Reads the same files again, and returns `None` if none has changed. Times and sizes prove
    /// nothing, because `cp -p` and `rsync` keep the one, and a renewal often keeps the other.
    pub(crate) fn read_if_changed(&self) -> Option<Self> {
        let read_again = |(path, old): (&PathBuf, &io::Result<Vec<u8>>)| {
            // A pipe can be read only once.
            let is_pipe = fs::metadata(path).is_ok_and(|metadata| !metadata.is_file());
            let kept = old.as_ref().ok().filter(|_| is_pipe).cloned();
            (path.clone(), kept.map_or_else(|| fs::read(path), Ok))
        };
        let new = Self(self.0.iter().map(read_again).collect());
        let mut pairs = self.0.values().zip(new.0.values());
        pairs.any(|(old, new)| old.as_ref().ok() != new.as_ref().ok()).then_some(new)
    }

    /// The contents of one of the files.
    pub fn bytes(&self, path: &Path) -> io::Result<&[u8]> {
        match self.0.get(path) {
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(error)) => Err(io::Error::new(error.kind(), error.to_string())),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Parses one of the files.
    pub fn parse<T>(
        &self,
        path: &Path,
        parse: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<T, FileError> {
        let bytes = self.bytes(path).map_err(|error| format!("cannot be read: {error}"));
        bytes.and_then(parse).map_err(|why| FileError::new(path, why))
    }
}

/// Reads and parses a single file.
pub fn read_file<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<T, FileError> {
    Snapshot::read([path]).parse(path, parse)
}
