//! The disk abstraction: one directory, with exactly the operations whose order matters for crash
//! safety. Tests substitute a fake disk that loses unsynced data.

use std::{fs::File, io, os::unix::fs::FileExt, sync::Arc, thread};

use rustix::fs::{AtFlags, Mode, OFlags};

/// Work that may run in the background.
pub(super) type Job = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// The files of one directory. Names are plain file names.
pub(super) trait Disk: Send + Sync {
    /// Lists all file names, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Reads a whole file, replacing the buffer's contents.
    fn read_into(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()>;
    /// Reads a whole file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read_into(name, &mut bytes)?;
        Ok(bytes)
    }
    /// Creates an empty file, truncating an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file for writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file, atomically replacing the target.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Fsyncs the directory entries. File contents need [`DiskFile::sync`].
    fn sync(&self) -> io::Result<()>;
    /// Runs a job, in the background if that is faster.
    fn spawn(&self, job: Job) -> BackgroundJob;
}

/// A file opened for writing.
pub(super) trait DiskFile: Send {
    /// Writes all bytes at an offset, extending the file if necessary.
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes the content and the length durable.
    fn sync(&self) -> io::Result<()>;
}

/// A handle to a background job. Dropping it waits for the job, because two storages must never use
/// one directory at the same time.
pub(super) struct BackgroundJob(Option<JobState>);

enum JobState {
    Thread(thread::JoinHandle<io::Result<()>>),
    Done(io::Result<()>),
}

impl BackgroundJob {
    pub(super) fn finished(result: io::Result<()>) -> Self {
        Self(Some(JobState::Done(result)))
    }

    pub(super) fn join(mut self) -> io::Result<()> {
        self.wait()
    }

    fn wait(&mut self) -> io::Result<()> {
        match self.0.take() {
            None => Ok(()),
            Some(JobState::Thread(thread)) => thread
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("the helper thread panicked"))),
            Some(JobState::Done(result)) => result,
        }
    }
}

impl Drop for BackgroundJob {
    fn drop(&mut self) {
        // A caller that wanted the result called `join`.
        let _ = self.wait();
    }
}

/// Replaces a file atomically: a crash leaves either the old or the new content.
pub(super) fn write_atomic(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_atomic_with(disk, name, |file| file.write(0, bytes))
}

/// Like [`write_atomic`], for content that takes several writes.
pub(super) fn write_atomic_with(
    disk: &dyn Disk,
    name: &str,
    write: impl Fn(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<()> {
    let temp_name = format!("{name}{TEMP_SUFFIX}");
    let steps = || {
        let file = disk.create(&temp_name)?;
        write(&*file)?;
        file.sync()?;
        disk.rename(&temp_name, name)?;
        disk.sync()
    };
    steps().inspect_err(|_| {
        // On a full disk, the partial file would waste the space that is needed.
        let _ = disk.remove(&temp_name);
    })
}

/// Suffix of unfinished files, which are removed at the next start.
pub(super) const TEMP_SUFFIX: &str = ".tmp";

/// A directory on the real file system.
#[derive(Clone, Debug)]
pub(super) struct Directory(Arc<File>);

impl Directory {
    pub(super) fn new(directory: File) -> Self {
        Self(Arc::new(directory))
    }

    pub(super) fn open_with(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let mode = Mode::RUSR | Mode::WUSR;
        Ok(rustix::fs::openat(&*self.0, name, flags | OFlags::CLOEXEC, mode)?.into())
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in rustix::fs::Dir::read_from(&*self.0)? {
            // Tenure's file names are all UTF-8.
            if let Ok(name) = item?.file_name().to_str() {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn read_into(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.clear();
        io::Read::read_to_end(&mut self.open_with(name, OFlags::RDONLY)?, bytes)?;
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        Ok(Box::new(self.open_with(name, flags)?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(self.open_with(name, OFlags::WRONLY)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&*self.0, from, &*self.0, to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&*self.0, name, AtFlags::empty())?)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::fsync(&*self.0)?)
    }

    fn spawn(&self, job: Job) -> BackgroundJob {
        match thread::Builder::new().name("tenure-segment".to_owned()).spawn(job) {
            Ok(thread) => BackgroundJob(Some(JobState::Thread(thread))),
            Err(error) => BackgroundJob::finished(Err(error)),
        }
    }
}

impl DiskFile for File {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::fdatasync(self)?)
    }
}
