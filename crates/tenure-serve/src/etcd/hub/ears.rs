//! Who is woken by which change.

use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use hyper::body::Bytes;
use tenure_core::{
    Revision,
    ledger::records::{Blob, Keys, KeysEnd},
};

use crate::etcd::call::Responses;

/// Hears for one caller, however many things it waits for.
#[derive(Debug, Default)]
pub(in crate::etcd) struct Listener(Mutex<Wakeups>);

#[derive(Debug, Default)]
struct Wakeups {
    /// The numbers of the ears that were woken and not asked since.
    woken: Vec<i64>,
    waits: Option<Waker>,
}

impl Listener {
    fn heard(&self) -> MutexGuard<'_, Wakeups> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the ears that were woken, as soon as there are any, in place of what is in the list.
    /// One task at a time can wait here.
    pub(in crate::etcd) fn poll_woken(&self, cx: &Context<'_>, woken: &mut Vec<i64>) -> Poll<()> {
        let mut heard = self.heard();
        if !heard.woken.is_empty() {
            woken.clear();
            mem::swap(&mut heard.woken, woken);
            return Poll::Ready(());
        }
        if !heard.waits.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            heard.waits = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

/// Who is told of what a watch hears.
#[derive(Debug)]
pub(in crate::etcd) struct Reader {
    pub(in crate::etcd) told: Responses,
    /// The number of the watch.
    pub(in crate::etcd) id: i64,
    /// Whether the client wants to know what was there before.
    pub(in crate::etcd) previous: bool,
}

/// How far a watch has come.
#[derive(Debug, Clone, Copy)]
pub(in crate::etcd) struct Place {
    /// The number of the next change.
    pub(in crate::etcd) next: u64,
    pub(in crate::etcd) until: Revision,
    pub(in crate::etcd) round: u64,
}

/// A watch that rests: it has heard everything, and wants to hear of every change.
#[derive(Debug)]
struct Resting {
    reader: Reader,
    /// Where it is now, if its reader was told something meanwhile.
    place: Option<Place>,
    /// There is something that it must look at by itself.
    is_behind: bool,
}

/// A change that came alone, for the readers of all watches that rest.
pub(super) struct Post<'a> {
    pub(super) write: &'a dyn Fn(&Reader) -> Bytes,
    /// Where a watch is that has heard of it.
    pub(super) place: Place,
}

/// One thing that a caller waits for.
#[derive(Debug)]
pub(in crate::etcd) struct Ear {
    number: i64,
    listener: Arc<Listener>,
    is_woken: AtomicBool,
    resting: Mutex<Option<Resting>>,
}

impl Ear {
    /// A caller that does not wait yet is woken as soon as it does.
    fn wake(&self) {
        if let Some(resting) = &mut *self.resting() {
            resting.is_behind = true;
        }
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut heard = self.listener.heard();
        heard.woken.push(self.number);
        // With others before it, the caller was woken already.
        if heard.woken.len() == 1
            && let Some(caller) = &heard.waits
        {
            caller.wake_by_ref();
        }
    }

    /// From now on it can be woken again: what its caller looks at afterwards is new enough. A watch
    /// that has rested goes on from the place that it is given, if that is another one.
    pub(in crate::etcd) fn listen(&self) -> Option<Place> {
        self.is_woken.store(false, Ordering::Release);
        self.resting().take()?.place
    }

    /// Something has happened that it has not looked at.
    pub(super) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }

    fn resting(&self) -> MutexGuard<'_, Option<Resting>> {
        self.resting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Until it listens again, the watch is not asked for what its reader is told.
    pub(super) fn rest(&self, reader: Reader) {
        *self.resting() = Some(Resting { reader, place: None, is_behind: false });
    }

    /// Tells the reader, if the watch rests and has missed nothing.
    fn is_told(&self, post: &Post<'_>) -> bool {
        let mut resting = self.resting();
        let Some(resting) = resting.as_mut().filter(|it| !it.is_behind) else { return false };
        let is_told = resting.reader.told.post((post.write)(&resting.reader));
        if is_told {
            resting.place = Some(post.place);
        }
        is_told
    }
}

/// All ears, by what they are for. Those that have gone are forgotten by and by.
#[derive(Debug, Default)]
pub(super) struct Ears {
    of_one: BTreeMap<Blob, Vec<Weak<Ear>>>,
    of_many: Vec<(Keys, Weak<Ear>)>,
    count: usize,
    /// With so many, those that have gone are looked for.
    tidy_at: usize,
}

impl Ears {
    const FEW: usize = 64;

    pub(super) fn add(&mut self, keys: &Keys, listener: &Arc<Listener>, number: i64) -> Arc<Ear> {
        if self.count >= self.tidy_at {
            self.tidy();
        }
        let (listener, is_woken) = (listener.clone(), AtomicBool::new(false));
        let ear = Arc::new(Ear { number, listener, is_woken, resting: Mutex::default() });
        let known = Arc::downgrade(&ear);
        match keys.end {
            KeysEnd::Alone => self.of_one.entry(keys.first.clone()).or_default().push(known),
            _ => self.of_many.push((keys.clone(), known)),
        }
        self.count += 1;
        ear
    }

    fn tidy(&mut self) {
        let is_there = |ear: &Weak<Ear>| ear.strong_count() > 0;
        self.of_one.retain(|_, ears| {
            ears.retain(is_there);
            !ears.is_empty()
        });
        self.of_many.retain(|(_, ear)| is_there(ear));
        self.count = self.of_many.len() + self.of_one.values().map(Vec::len).sum::<usize>();
        self.tidy_at = Self::FEW.max(self.count * 2);
    }

    /// Wakes those whose keys have changed, but for whom the post was enough.
    pub(super) fn wake(&self, key: &[u8], post: Option<&Post<'_>>) {
        let of_many = self.of_many.iter().filter(|(keys, _)| keys.contain(key));
        let ears = self.of_one.get(key).into_iter().flatten().chain(of_many.map(|(_, ear)| ear));
        let is_told = |ear: &Ear| post.is_some_and(|post| ear.is_told(post));
        ears.filter_map(Weak::upgrade).filter(|ear| !is_told(ear)).for_each(|ear| ear.wake());
    }

    pub(super) fn wake_all(&self) {
        let ears = self.of_one.values().flatten().chain(self.of_many.iter().map(|(_, ear)| ear));
        ears.filter_map(Weak::upgrade).for_each(|ear| ear.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_wakes_whom_it_concerns_and_those_who_left_are_forgotten() {
        let (mut ears, listener) = (Ears::default(), Arc::new(Listener::default()));
        let one = ears.add(&Keys::one("a/1"), &listener, 1);
        let _many = ears.add(&Keys::beginning_with(b"a/"), &listener, 2);
        let _other = ears.add(&Keys::one("b"), &listener, 3);
        ears.wake(b"a/1", None);
        assert_eq!(woken(&listener), [1, 2]);
        // The ears have not listened since, so that a caller who never looks gathers nothing.
        ears.wake(b"a/1", None);
        assert!(woken(&listener).is_empty());
        one.listen();
        ears.wake_all();
        assert_eq!(woken(&listener), [1, 3]);
        (0..1000).for_each(|_| drop(ears.add(&Keys::one("c"), &listener, 4)));
        assert!(ears.count <= Ears::FEW + 3, "{}", ears.count);
    }

    /// Which ears were woken by now.
    fn woken(listener: &Listener) -> Vec<i64> {
        let mut woken = Vec::new();
        let _ = listener.poll_woken(&Context::from_waker(Waker::noop()), &mut woken);
        woken
    }
}
