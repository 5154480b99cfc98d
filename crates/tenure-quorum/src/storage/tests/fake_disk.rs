//! A fake disk that tracks cached and durable data separately, fails at a chosen step, and
//! simulates what a power cut leaves behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::storage::{
    disk::{BackgroundJob, Disk, DiskFile, Job},
    frame::SECTOR_SIZE,
};

/// What happens at the chosen step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Failure {
    /// Power loss: a write at that step may reach the disk, an fsync does not, and every later step
    /// fails.
    PowerCut,
    /// An fsync fails once and the kernel marks the dirty pages clean, as Linux does.
    FailedFsync,
    /// No space is left from then on.
    DiskFull,
}

#[derive(Clone, Default)]
struct FileState {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// Sectors whose cached content may not be durable.
    dirty: BTreeSet<usize>,
}

#[derive(Clone)]
enum DirOp {
    Link(String, usize),
    Rename(String, String),
    Unlink(String),
}

impl DirOp {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Link(name, id) => {
                names.insert(name.clone(), *id);
            }
            // If the link was lost, the rename has no effect.
            Self::Rename(from, to) => {
                if let Some(id) = names.remove(from) {
                    names.insert(to.clone(), id);
                }
            }
            Self::Unlink(name) => {
                names.remove(name);
            }
        }
    }
}

#[derive(Clone, Default)]
struct State {
    files: Vec<FileState>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    pending_names: Vec<DirOp>,
    steps: u64,
    fail_at: Option<(u64, Failure)>,
    step_hook: Option<(u64, Arc<dyn Fn() + Send + Sync>)>,
}

impl State {
    /// Counts a mutating step. Returns `Err` if it fails; `change` is still applied if a power cut
    /// could leave it partly done.
    fn step(&mut self, is_fsync: bool, change: impl FnOnce(&mut Self)) -> io::Result<()> {
        self.steps += 1;
        let current_step = self.steps;
        if let Some((_, hook)) = self.step_hook.take_if(|(at_step, _)| *at_step == current_step) {
            hook();
        }
        match self.fail_at {
            Some((at_step, Failure::PowerCut)) if current_step >= at_step => {
                if current_step == at_step && !is_fsync {
                    change(self);
                }
                Err(io::Error::other("the power is gone"))
            }
            Some((at_step, Failure::DiskFull)) if current_step >= at_step && !is_fsync => {
                Err(io::ErrorKind::StorageFull.into())
            }
            Some((at_step, Failure::FailedFsync)) if current_step == at_step && is_fsync => {
                self.files.iter_mut().for_each(|file| file.dirty.clear());
                Err(io::Error::other("the flush failed"))
            }
            _ => {
                change(self);
                Ok(())
            }
        }
    }
}

/// A cheap deterministic RNG.
pub(super) struct SplitMix64(pub(super) u64);

impl SplitMix64 {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        tenure_core::hash::splitmix64(&mut self.0) % bound
    }
}

#[derive(Clone, Default)]
pub(super) struct FakeDisk(Arc<Mutex<State>>);

impl FakeDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// The number of mutating steps so far.
    pub(super) fn steps(&self) -> u64 {
        self.state().steps
    }

    /// Injects a failure after `steps` steps; 1 is the next step.
    pub(super) fn fail_after(&self, steps: u64, failure: Failure) {
        let mut state = self.state();
        state.fail_at = Some((state.steps + steps, failure));
    }

    /// Runs a hook during a later step; 1 is the next step.
    pub(super) fn on_step(&self, steps: u64, hook: impl Fn() + Send + Sync + 'static) {
        let mut state = self.state();
        state.step_hook = Some((state.steps + steps, Arc::new(hook)));
    }

    /// The disk as the next process finds it after a kill: nothing is lost, nothing is flushed.
    pub(super) fn after_kill(&self) -> Self {
        let mut state = self.state().clone();
        state.fail_at = None;
        Self(Arc::new(Mutex::new(state)))
    }

    /// A possible disk image after a power cut: all durable data, plus a random subset of the
    /// unsynced sectors and directory operations.
    pub(super) fn after_power_cut(&self, rng: &mut SplitMix64) -> Self {
        let state = self.state();
        // The probability that each unsynced change survives.
        let percent = [0, 100, 50, 90][rng.below(4) as usize];
        let mut files = Vec::new();
        for file in &state.files {
            let mut durable = file.durable.clone();
            if file.cached.len() > durable.len() && rng.below(100) < percent {
                durable.resize(file.cached.len(), 0);
            }
            for &sector in &file.dirty {
                let from = sector * SECTOR_SIZE;
                let to = (from + SECTOR_SIZE).min(file.cached.len());
                if rng.below(100) < percent && from < to {
                    durable.resize(durable.len().max(to), 0);
                    durable[from..to].copy_from_slice(&file.cached[from..to]);
                }
            }
            files.push(FileState { cached: durable.clone(), durable, dirty: BTreeSet::new() });
        }
        let mut names = state.durable_names.clone();
        for change in &state.pending_names {
            if rng.below(100) < percent {
                change.apply(&mut names);
            }
        }
        let durable_names = names.clone();
        Self(Arc::new(Mutex::new(State { files, names, durable_names, ..State::default() })))
    }

    fn change_names(&self, change: DirOp) -> io::Result<()> {
        self.state().step(false, |state| {
            change.apply(&mut state.names);
            state.pending_names.push(change);
        })
    }

    fn id(&self, name: &str) -> io::Result<usize> {
        self.state().names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for FakeDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().cloned().collect())
    }

    fn read_into(&self, name: &str, bytes: &mut Vec<u8>) -> io::Result<()> {
        let id = self.id(name)?;
        self.state().files[id].cached.clone_into(bytes);
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let id = {
            let mut state = self.state();
            state.files.push(FileState::default());
            state.files.len() - 1
        };
        self.change_names(DirOp::Link(name.to_owned(), id))?;
        Ok(Box::new(FakeFile { disk: self.clone(), id }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(FakeFile { disk: self.clone(), id: self.id(name)? }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.id(from)?;
        self.change_names(DirOp::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.id(name)?;
        self.change_names(DirOp::Unlink(name.to_owned()))
    }

    fn sync(&self) -> io::Result<()> {
        self.state().step(true, |state| {
            state.durable_names = state.names.clone();
            state.pending_names.clear();
        })
    }

    fn spawn(&self, job: Job) -> BackgroundJob {
        BackgroundJob::finished(job())
    }
}

struct FakeFile {
    disk: FakeDisk,
    id: usize,
}

impl DiskFile for FakeFile {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let id = self.id;
        let from = offset as usize;
        self.disk.state().step(false, |state| {
            let file = &mut state.files[id];
            let to = from + bytes.len();
            file.cached.resize(file.cached.len().max(to), 0);
            file.cached[from..to].copy_from_slice(bytes);
            file.dirty.extend(from / SECTOR_SIZE..to.div_ceil(SECTOR_SIZE));
        })
    }

    fn sync(&self) -> io::Result<()> {
        let id = self.id;
        self.disk.state().step(true, |state| {
            let file = &mut state.files[id];
            // Only dirty sectors are written: pages that a failed fsync marked clean are skipped.
            let length = file.cached.len();
            file.durable.resize(length, 0);
            for sector in std::mem::take(&mut file.dirty) {
                let from = sector * SECTOR_SIZE;
                let to = ((sector + 1) * SECTOR_SIZE).min(length);
                file.durable[from..to].copy_from_slice(&file.cached[from..to]);
            }
        })
    }
}
