//! The workload of a scale run: members, their sessions, and the phases.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, RequestId, SessionId, Value,
    ledger::{Command, EventKind, Outcome, Precedence},
    timing::Ttl,
};
use tenure_replica::{Input, ReplicaRequest, ReplicaResponse, WriteRequest, encode};

use super::{
    PhaseStats, ResourceMeter, ScaleConfig, ScaleResult,
    cluster::{Cluster, ClusterOutput, RunResult, Usage, VOTERS},
};

/// Maximum number of in-flight write requests per member.
const MAX_IN_FLIGHT: usize = 8;
/// One in this many members dies.
const KILL_ONE_IN: u32 = 10;
/// Limit on the virtual time of any wait, in nanoseconds.
const PHASE_TIMEOUT_NS: u64 = 600_000_000_000;
const SECOND: u64 = 1_000_000_000;
/// Marks an election that has no leader yet.
const NO_LEADER: u32 = u32::MAX;

struct Member {
    /// Commands of its processes that have not been sent yet.
    queued: VecDeque<(Incarnation, Command)>,
    in_flight: usize,
    sessions: Vec<SessionId>,
    is_dead: bool,
}

struct Workload {
    config: ScaleConfig,
    cluster: Cluster,
    members: Vec<Member>,
    requests: u64,
    /// Number of completed write requests.
    completed_writes: u64,
    /// Number of acknowledged session renewals.
    renewal_count: u64,
    /// For each replica and election, the session number of the leader.
    holders: Vec<Vec<u32>>,
    /// For each replica, the number of elections without a live leader.
    leaderless: [u64; VOTERS],
    failure: Option<String>,
}

/// Runs one size.
///
/// # Errors
/// If the cluster refuses a request, or a phase takes more than ten virtual minutes.
pub fn run_scale(config: ScaleConfig, meter: ResourceMeter) -> Result<ScaleResult, String> {
    // Two sessions per election, on members that do not both die.
    let sessions = config.sessions / 2 * 2;
    let members = config.members / KILL_ONE_IN * KILL_ONE_IN;
    if sessions == 0 || members == 0 {
        return Err(format!("at least 2 sessions and {KILL_ONE_IN} members are needed"));
    }
    let elections = config.elections.max(sessions / 2);
    let config = ScaleConfig { sessions, elections, members, ..config };
    let initial_memory = (meter.resident_bytes)();
    let mut workload = Workload::new(config, meter)?;
    let grants = workload.measure_phase("open and contend", Workload::open_and_campaign)?;
    workload.run_for(SECOND * 2)?;
    let memory = (meter.resident_bytes)().saturating_sub(initial_memory) / VOTERS as u64;
    let idle = workload.measure_phase("at rest", |workload| {
        let renewal_count = workload.renewal_count;
        workload.run_for(nanos(workload.config.idle_duration))?;
        Ok(workload.renewal_count - renewal_count)
    })?;
    let proven_deaths =
        workload.measure_phase("a tenth dies, proved", |workload| workload.kill(0, true))?;
    workload.run_for(SECOND * 2)?;
    let unproven_deaths =
        workload.measure_phase("a tenth dies in silence", |workload| workload.kill(4, false))?;
    let snapshot = encode(workload.cluster.ledger(0)).len() as u64;
    Ok(ScaleResult {
        simulated: true,
        sessions: config.sessions,
        elections,
        members: config.members,
        memory,
        snapshot,
        parts: vec![grants, idle, proven_deaths, unproven_deaths],
    })
}

impl Workload {
    fn new(config: ScaleConfig, meter: ResourceMeter) -> Result<Self, String> {
        let mut cluster = Cluster::new(meter)?;
        let deadline = cluster.now + PHASE_TIMEOUT_NS;
        while cluster.leader.is_none() {
            if let RunResult::Deadline = cluster.run(cluster.now + SECOND)
                && cluster.now >= deadline
            {
                return Err(String::from("no quorum leader was elected"));
            }
        }
        let member = |_| Member {
            queued: VecDeque::new(),
            in_flight: 0,
            sessions: Vec::new(),
            is_dead: false,
        };
        let leaderless = [u64::from(config.elections); VOTERS];
        Ok(Self {
            config,
            cluster,
            members: (0..config.members).map(member).collect(),
            requests: 0,
            completed_writes: 0,
            renewal_count: 0,
            holders: vec![vec![NO_LEADER; config.elections as usize]; VOTERS],
            leaderless,
            failure: None,
        })
    }

    /// Runs one phase and returns its cost.
    fn measure_phase(
        &mut self,
        name: &'static str,
        work: impl FnOnce(&mut Self) -> Result<u64, String>,
    ) -> Result<PhaseStats, String> {
        let start = self.cluster.now;
        let before = self.cluster.usage();
        let operations = work(self).map_err(|error| format!("{name}: {error}"))?;
        let after = self.cluster.usage();
        let leader = self.cluster.leader.unwrap_or(0);
        let millis = |time: Duration| time.as_secs_f64() * 1e3;
        let cpu = |voter: usize, used: &Usage| used.cpu[voter];
        let spent = |voter: usize| millis(cpu(voter, &after).saturating_sub(cpu(voter, &before)));
        let follower_cpu_total =
            (0..VOTERS).filter(|voter| *voter != leader).map(spent).sum::<f64>();
        Ok(PhaseStats {
            name,
            operations,
            virtual_ms: (self.cluster.now - start) as f64 / 1e6,
            leader_cpu_ms: spent(leader),
            follower_cpu_ms: follower_cpu_total / (VOTERS - 1) as f64,
            encoding_cpu_ms: millis(after.encoding.saturating_sub(before.encoding)),
            frames: after.frames - before.frames,
            bytes: after.bytes - before.bytes,
            // Each entry is written by every replica.
            entries: (after.entries - before.entries) / VOTERS as u64,
        })
    }

    /// Opens all sessions and starts their campaigns. Returns the number of write requests.
    fn open_and_campaign(&mut self) -> Result<u64, String> {
        let ttl = Ttl::new(self.config.ttl).map_err(|error| error.to_string())?;
        let to_message = |error: tenure_core::NameError| error.to_string();
        let pairs = self.config.sessions / 2;
        for number in 0..self.config.sessions {
            let process = incarnation(number);
            let session = SessionId { process, number: 1 };
            // Neighbours contend with each other, so no election loses both.
            let voter = (number % self.config.members) as usize;
            let open = Command::OpenSession { session, ttl, supersedes: None };
            let member = &mut self.members[voter];
            member.sessions.push(session);
            member.queued.push_back((process, open));
            for election in (number / 2..self.config.elections).step_by(pairs as usize) {
                let campaign = Command::Campaign {
                    session,
                    election: ElectionName::new(format!("e{election}")).map_err(to_message)?,
                    candidate: CandidateId::new(format!("c{number}")).map_err(to_message)?,
                    value: Value::default(),
                    precedence: Precedence::default(),
                };
                member.queued.push_back((process, campaign));
            }
        }
        let interval = nanos(self.config.ttl) / 4;
        for member in 0..self.config.members {
            self.send_queued(member);
            // Stagger the members' renewals across the interval.
            let phase = interval * u64::from(member) / u64::from(self.config.members);
            self.cluster.schedule_member(phase, member);
        }
        let total = u64::from(self.config.sessions) + u64::from(self.config.elections) * 2;
        self.run_until("all contend", |workload| {
            workload.completed_writes == total && workload.leaderless == [0; VOTERS]
        })?;
        Ok(total)
    }

    /// Kills member `offset` of every ten. Runs until every replica shows new leaders for all
    /// elections that they led, and returns the number of those elections.
    fn kill(&mut self, offset: u32, has_proof_of_death: bool) -> Result<u64, String> {
        let members = self.config.members;
        let dead_members: Vec<u32> =
            (0..members).filter(|member| member % KILL_ONE_IN == offset).collect();
        for member in &dead_members {
            self.members[*member as usize].is_dead = true;
        }
        for voter in 0..VOTERS {
            let holder_is_dead = |holder: &&u32| self.is_dead(**holder);
            self.leaderless[voter] =
                self.holders[voter].iter().filter(holder_is_dead).count() as u64;
        }
        let leaderless = self.leaderless[0];
        if has_proof_of_death {
            let observed_at = self.cluster.wall_time();
            for member in dead_members {
                let sessions = std::mem::take(&mut self.members[member as usize].sessions);
                for session in sessions {
                    let process = session.process;
                    let voter = voter_of(member);
                    self.cluster
                        .handle_input(voter, Input::Died { process, observed: observed_at });
                }
            }
        }
        self.run_until("others lead", |workload| workload.leaderless == [0; VOTERS])?;
        Ok(leaderless)
    }

    fn is_dead(&self, session: u32) -> bool {
        session == NO_LEADER || self.members[(session % self.config.members) as usize].is_dead
    }

    /// Lets virtual time pass.
    fn run_for(&mut self, time: u64) -> Result<(), String> {
        let deadline = self.cluster.now + time;
        while !self.step(deadline)? {}
        Ok(())
    }

    fn run_until(
        &mut self,
        description: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let limit = self.cluster.now + PHASE_TIMEOUT_NS;
        while !condition(self) {
            if self.step(limit)? {
                return Err(format!(
                    "timed out after ten virtual minutes waiting until {description}"
                ));
            }
        }
        Ok(())
    }

    /// Handles the next event. Returns true once `deadline` is reached.
    fn step(&mut self, deadline: u64) -> Result<bool, String> {
        match self.cluster.run(deadline) {
            RunResult::Deadline => return Ok(true),
            RunResult::MemberTimer(member) => self.renew(member),
            RunResult::Output(ClusterOutput::Response { client, response }) => {
                self.on_response(client, response);
            }
            RunResult::Output(ClusterOutput::Published { index: voter, changes }) => {
                for change in changes {
                    self.on_change(voter, change.kind);
                }
            }
        }
        match self.failure.take() {
            Some(error) => Err(error),
            None => Ok(false),
        }
    }

    /// Sends a member's keepalive, which renews all its sessions in one request.
    fn renew(&mut self, number: u32) {
        let member = &self.members[number as usize];
        if member.is_dead {
            return;
        }
        let sessions = member.sessions.clone();
        let voter = voter_of(number);
        self.cluster.ask(voter, u64::from(number), ReplicaRequest::Confirm(sessions));
        self.cluster.schedule_member(nanos(self.config.ttl) / 4, number);
    }

    /// Sends a member's queued commands, up to the in-flight limit.
    fn send_queued(&mut self, number: u32) {
        let member = &mut self.members[number as usize];
        while member.in_flight < MAX_IN_FLIGHT && !member.is_dead {
            let Some((process, command)) = member.queued.pop_front() else { return };
            member.in_flight += 1;
            self.requests += 1;
            let request = RequestId { process, number: self.requests };
            let write = ReplicaRequest::Write(request, WriteRequest::Command(command));
            self.cluster.ask(voter_of(number), u64::from(number), write);
        }
    }

    fn on_response(&mut self, client: u64, response: ReplicaResponse) {
        let Ok(number) = u32::try_from(client) else { return };
        match response {
            ReplicaResponse::Outcome(outcome) if !matches!(outcome, Outcome::Refused(_)) => {
                self.completed_writes += 1;
                self.members[number as usize].in_flight -= 1;
                self.send_queued(number);
            }
            // Sessions that were not open yet when the request was sent are reported as gone.
            ReplicaResponse::Confirmed { gone: expired_sessions } => {
                let total = self.members[number as usize].sessions.len();
                self.renewal_count += total.saturating_sub(expired_sessions.len()) as u64;
            }
            ReplicaResponse::Accepted => {}
            other => {
                self.failure =
                    Some(format!("member {number} got the unexpected response {other:?}"));
            }
        }
    }

    fn on_change(&mut self, voter: usize, change: EventKind) {
        let EventKind::Elected { election, session, .. } = change else { return };
        let Some(index) = election.as_str()[1..].parse::<usize>().ok() else { return };
        let number = u32::try_from(session.process.get() - 1).unwrap_or(NO_LEADER);
        let previous_holder = std::mem::replace(&mut self.holders[voter][index], number);
        self.leaderless[voter] -= u64::from(self.is_dead(previous_holder));
        self.leaderless[voter] += u64::from(self.is_dead(number));
    }
}

/// Spreads the members, including those that die, evenly over the voters.
fn voter_of(member: u32) -> usize {
    ((member + member / KILL_ONE_IN) as usize) % VOTERS
}

fn incarnation(session: u32) -> Incarnation {
    Incarnation::from_random(u64::from(session) + 1)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
