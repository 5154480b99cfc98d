//! A correct store: each election has at most one leader, and a queue.

use tenure_core::Value;

use super::{Event, World};

/// One of the family's elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Partition(u32),
    Seat(u32),
    Count,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Campaign {
    pub(super) instance: usize,
    /// Unique within the run.
    pub(super) number: u64,
    pub(super) value: Value,
}

#[derive(Default)]
pub(super) struct Election {
    pub(super) leader: Option<Campaign>,
    queue: Vec<Campaign>,
}

impl World {
    pub(super) fn leader(&self, key: Key) -> Option<&Campaign> {
        self.elections.get(&key)?.leader.as_ref()
    }

    pub(super) fn has_won(&self, key: Key, campaign: u64) -> bool {
        self.leader(key).is_some_and(|leader| leader.number == campaign)
    }

    pub(super) fn published_count(&self) -> Option<u32> {
        self.leader(Key::Count).map(|leader| self.instances[leader.instance].count)
    }

    /// One bit for each partition that has a leader.
    pub(super) fn led_partitions(&self) -> u32 {
        self.elections.iter().fold(0, |mask, entry| match entry {
            (Key::Partition(number), Election { leader: Some(_), .. }) => mask | 1 << number,
            _ => mask,
        })
    }

    pub(super) fn on_request(&mut self, index: usize, key: Key) {
        let campaign = self.instances[index].campaign_for(key);
        let campaign = campaign.map(|(number, value)| Campaign { instance: index, number, value });
        self.set_campaign(index, key, campaign);
    }

    /// Replaces the instance's campaign, and grants the election if it is vacant.
    pub(super) fn set_campaign(&mut self, index: usize, key: Key, campaign: Option<Campaign>) {
        let Election { leader, queue } = self.elections.entry(key).or_default();
        if leader.iter().chain(&*queue).find(|it| it.instance == index) == campaign.as_ref() {
            return;
        }
        let was_released = leader.take_if(|it| it.instance == index).is_some();
        queue.retain(|it| it.instance != index);
        queue.extend(campaign);
        if leader.is_none() && !queue.is_empty() {
            let position = if self.config.is_fifo { 0 } else { self.rng.index(queue.len()) };
            let winner = leader.insert(queue.remove(position)).clone();
            self.grants += 1;
            self.log(winner.instance, || format!("acquired {key:?} {}", winner.value));
            self.send(winner.instance, Event::Response(key));
            if key == Key::Count {
                self.on_count_granted(winner.instance);
            }
        } else if was_released {
            self.log(index, || format!("released {key:?}"));
        } else {
            return;
        }
        for observer in 0..self.instances.len() {
            if self.instances[observer].membership.is_some() {
                self.send(observer, Event::Observe(key));
            }
        }
    }
}
