//! A model of the process that campaigns for one partition and runs its command.

use tenure_core::{CandidateId, Moment};

use super::{Event, FamilyMutant, Key, MILLISECOND, MINUTE, SECOND, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Preparing,
    Campaigning,
    Working,
}

pub(super) struct Holder {
    /// The number of its campaign.
    pub(super) campaign: u64,
    phase: Phase,
    /// The main process has seen its id as the partition's leader.
    was_elected: bool,
    is_stopping: bool,
    exit_at: Option<u64>,
}

impl Holder {
    pub(super) fn active_campaign(&self) -> Option<u64> {
        (self.phase != Phase::Preparing).then_some(self.campaign)
    }

    pub(super) fn is_working(&self) -> bool {
        self.phase == Phase::Working
    }
}

impl World {
    fn holder(&mut self, index: usize, number: u32) -> Option<&mut Holder> {
        self.instances[index].holders.get_mut(&number)
    }

    pub(super) fn start_holder(&mut self, index: usize, number: u32) {
        if self.holder(index, number).is_some() {
            // The previous one is still exiting.
            return self.report_end(index, number, true);
        }
        let holder = Holder {
            campaign: 0,
            phase: Phase::Preparing,
            was_elected: false,
            is_stopping: false,
            exit_at: None,
        };
        self.instances[index].holders.insert(number, holder);
        self.prepare(index, number);
    }

    /// Withdraws the holder's campaign, if any, and starts another shortly.
    fn prepare(&mut self, index: usize, number: u32) {
        self.campaigns += 1;
        let campaign = self.campaigns;
        let Some(holder) = self.holder(index, number) else { return };
        (holder.campaign, holder.exit_at) = (campaign, None);
        if std::mem::replace(&mut holder.phase, Phase::Preparing) != Phase::Preparing {
            self.send(index, Event::Request(Key::Partition(number)));
        }
        let delay = self.rng.between(20 * MILLISECOND, 300 * MILLISECOND);
        self.after(delay, index, Event::Campaign(number, campaign));
    }

    pub(super) fn campaign(&mut self, index: usize, number: u32, campaign: u64) {
        let host = self.instances[index].host;
        let Some(holder) = self.holder(index, number).filter(|it| it.campaign == campaign) else {
            return;
        };
        if (host.unready | host.banned) & 1 << number == 0 {
            holder.phase = Phase::Campaigning;
            self.send(index, Event::Request(Key::Partition(number)));
        } else {
            self.after(SECOND, index, Event::Campaign(number, campaign));
        }
    }

    pub(super) fn on_partition_response(&mut self, index: usize, number: u32) {
        let instance = &self.instances[index];
        let Some(holder) = instance.holders.get(&number) else { return };
        if holder.is_working()
            || holder.is_stopping
            || !self.has_won(Key::Partition(number), holder.campaign)
        {
            return;
        }
        if self.published_count() != Some(instance.count) {
            self.prepare(index, number);
        } else if instance.host.eligible & 1 << number == 0 {
            self.remove_holder(index, number);
            self.report_end(index, number, true);
            if let Some(membership) = &mut self.instances[index].membership {
                membership.balancer.set_eligible(number, false);
            }
        } else if let Some(holder) = self.holder(index, number) {
            holder.phase = Phase::Working;
            self.check_counts(index);
            self.schedule_failure(index, number);
        }
    }

    pub(super) fn on_leader_shown(&mut self, index: usize, number: u32, leader: &CandidateId) {
        let instance = &mut self.instances[index];
        let (Some(holder), Some(membership)) =
            (instance.holders.get_mut(&number), &mut instance.membership)
        else {
            return;
        };
        let must_stop = if *leader == instance.id {
            !std::mem::replace(&mut holder.was_elected, true)
                && !membership.balancer.granted(number)
        } else {
            holder.was_elected
        };
        if must_stop {
            self.stop_holder(index, number);
        }
    }

    /// The partitions whose work fails on this instance.
    pub(super) fn failing(&self, index: usize) -> u32 {
        self.instances[index].host.failing | self.config.failing_everywhere
    }

    pub(super) fn schedule_failure(&mut self, index: usize, number: u32) {
        if self.failing(index) & 1 << number != 0
            && self.holder(index, number).is_some_and(|it| it.is_working() && it.exit_at.is_none())
        {
            let delay =
                self.rng.between(self.config.time_to_fail * 3 / 4, self.config.time_to_fail);
            self.schedule_exit(index, number, delay);
        }
    }

    pub(super) fn stop_holder(&mut self, index: usize, number: u32) {
        let Some(holder) = self.holder(index, number).filter(|it| !it.is_stopping) else { return };
        holder.is_stopping = true;
        let longest = if holder.is_working() { self.config.time_to_stop } else { 20 * MILLISECOND };
        let delay = self.rng.between(MILLISECOND, longest);
        self.schedule_exit(index, number, delay);
    }

    fn schedule_exit(&mut self, index: usize, number: u32, delay: u64) {
        let Some(holder) = self.instances[index].holders.get_mut(&number) else { return };
        holder.exit_at = Some(self.now + delay);
        self.schedule.plan(self.now + delay, (index, Event::Exit(number, holder.campaign)));
    }

    pub(super) fn on_exit(&mut self, index: usize, number: u32, campaign: u64) {
        let now = self.now;
        let is_due = |it: &&mut Holder| it.campaign == campaign && it.exit_at == Some(now);
        let Some(holder) = self.holder(index, number).filter(is_due) else { return };
        holder.exit_at = None;
        if holder.is_stopping {
            self.remove_holder(index, number);
            self.report_end(index, number, false);
        } else if self.failing(index) & 1 << number != 0 {
            self.fail(index, number);
        }
    }

    pub(super) fn on_partition_lost(&mut self, index: usize, number: u32) {
        if let Some(membership) = &mut self.instances[index].membership {
            membership.balancer.mark_leader_unknown(number);
        }
        let Some(holder) = self.holder(index, number).filter(|it| it.is_working()) else { return };
        if holder.is_stopping {
            holder.phase = Phase::Preparing;
        } else if self.config.is_forever {
            self.prepare(index, number);
        } else {
            self.fail(index, number);
        }
    }

    fn fail(&mut self, index: usize, number: u32) {
        self.remove_holder(index, number);
        self.rules.has_failed = true;
        if self.has(FamilyMutant::HidesFailures) {
            return self.report_end(index, number, true);
        }
        let Some(membership) = &mut self.instances[index].membership else { return };
        let quarantine =
            membership.failed(number, self.config.is_forever, Moment::from_nanos(self.now));
        self.log(index, || format!("failed at {number}, quarantine {quarantine:?}"));
        if quarantine.is_some() && self.has(FamilyMutant::ForgetsFailures) {
            self.after(10 * MINUTE, index, Event::Restart);
        }
    }

    fn remove_holder(&mut self, index: usize, number: u32) {
        self.instances[index].holders.remove(&number);
        self.send(index, Event::Request(Key::Partition(number)));
        if self.config.has_checks {
            self.resume_checks(index);
        }
    }

    fn report_end(&mut self, index: usize, number: u32, pause: bool) {
        if let Some(membership) = &mut self.instances[index].membership {
            membership.ended(number, pause, Moment::from_nanos(self.now + MILLISECOND));
        }
    }
}
