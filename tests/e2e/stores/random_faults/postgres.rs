//! A PostgreSQL primary with two asynchronous standbys, reached directly or through PgBouncer.
//!
//! As the manual requires, a former primary is stopped before a promotion, and returns as a standby.

use std::{collections::VecDeque, sync::Arc};

use tenure_testkit::{
    proxy::Proxy,
    servers::{PgBouncer, Postgres, SHARED_POOL_SETTINGS, SlowErrors, free_port, old_names},
};
use tenure_world::Rng;

use super::{
    Deployment, OLD_NAMES,
    application::Application,
    log,
    network::{Disruption, Network, hosts, redirect},
    sleep,
};

const POOLER_SETTINGS: [&str; 3] =
    ["query_wait_timeout = 10", "max_client_conn = 240", "server_login_retry = 1"];

/// Fails a share of all writes until the time in its second argument, so it need not be dropped.
const FAILING_TRIGGER: &str = "
    CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF clock_timestamp() < TG_ARGV[1]::timestamptz AND random() < 0.5 THEN
            RAISE 'injected error' USING ERRCODE = TG_ARGV[0];
        END IF;
        RETURN NULL;
    END $$;
    CREATE OR REPLACE TRIGGER fail BEFORE INSERT OR UPDATE ON tenure.tenure_lease EXECUTE FUNCTION fail";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PoolMode {
    Transaction,
    /// With SQL errors, and an application in the same pool.
    Statement,
}

pub(super) struct Servers {
    servers: Vec<Postgres>,
    primary: usize,
    /// The standbys that can be promoted.
    standbys: VecDeque<usize>,
    public_ports: Vec<u16>,
    /// The pooler, and the address of the current primary behind it.
    pooler: Option<(PgBouncer, Proxy)>,
    /// Only with a statement pool.
    shared_pool: Option<(SlowErrors, Arc<Application>)>,
}

impl Servers {
    pub(super) fn start(network: &mut Network, pool_mode: Option<PoolMode>) -> Self {
        let primary = Postgres::start(&["max_connections=300"]).unwrap();
        let [second, third] = [(); 2].map(|()| primary.standby().unwrap());
        let mut shared_pool = None;
        let pooler = pool_mode.map(|mode| {
            let address = Proxy::start(primary.port()).unwrap();
            let start = |port, settings: &[&[&str]]| {
                PgBouncer::start_for_port(port, &settings.concat()).unwrap()
            };
            if mode == PoolMode::Transaction {
                let settings = [&POOLER_SETTINGS[..], &["pool_mode = transaction"]];
                return (start(address.port(), &settings), address);
            }
            // As the manual advises.
            primary.sql("ALTER ROLE postgres SET jit = off").unwrap();
            let slow_errors = SlowErrors::start(address.port()).unwrap();
            let settings =
                [&POOLER_SETTINGS[..], &SHARED_POOL_SETTINGS, &["pool_mode = statement"]];
            let pooler = start(slow_errors.port(), &settings);
            shared_pool = Some((slow_errors, Application::start(pooler.port())));
            (pooler, address)
        });
        let servers = vec![primary, second, third];
        let ports = match &pooler {
            Some((pooler, _)) => vec![pooler.port()],
            None => servers.iter().map(Postgres::port).collect(),
        };
        let public_ports: Vec<_> = ports.iter().map(|_| free_port().unwrap()).collect();
        public_ports.iter().zip(ports).for_each(|(public, port)| network.add_server(*public, port));
        Self { servers, primary: 0, standbys: [1, 2].into(), public_ports, pooler, shared_pool }
    }

    /// Makes writes fail, and each server connection hang after its error until the clients give up.
    fn inject_sql_errors(&self, slow_errors: &SlowErrors, rng: &mut Rng) {
        // A conflict, a lock that is not available, and an application's own error.
        let (code, seconds) = (rng.pick(&["40001", "55P03", "P0001"]), rng.pick(&[4.0, 9.0]));
        log(format!("  SQL error {code} for {seconds} s"));
        let until = jiff::Timestamp::now() + jiff::SignedDuration::from_secs_f64(seconds);
        self.servers[self.primary].sql(&format!("{FAILING_TRIGGER}('{code}', '{until}')")).unwrap();
        slow_errors.set_stalling(true);
        sleep(seconds);
        slow_errors.set_stalling(false);
    }
}

impl Deployment for Servers {
    fn url(&self, client: &str) -> String {
        let hosts = hosts(&self.public_ports);
        format!(
            "postgres://postgres:secret@{hosts}/postgres?sslmode=disable&schema=tenure&application_name={client}"
        )
    }

    fn max_connections(&self) -> usize {
        52
    }

    fn primary(&mut self) -> usize {
        if self.pooler.is_some() { 0 } else { self.primary }
    }

    fn spare(&mut self) -> Option<usize> {
        self.pooler.is_none().then_some(usize::from(self.primary == 0))
    }

    fn add_old_names(&mut self) {
        self.servers[self.primary].sql(&old_names::sql("tenure.tenure_lease", OLD_NAMES)).unwrap();
    }

    fn stop_replication(&mut self) {
        if let Some(next) = self.standbys.front() {
            self.servers[*next].stop_replication().unwrap();
        }
    }

    /// The second standby does not follow the first, so its promotion loses all writes of the first.
    fn fail_over(&mut self, is_planned: bool, _: &mut Rng) {
        let Some(next) = self.standbys.pop_front() else { return log("  no standby is left") };
        let former = &mut self.servers[self.primary];
        if is_planned {
            former.stop();
        } else {
            former.crash();
        }
        assert_eq!(self.servers[next].sql("SELECT pg_promote()").unwrap(), "t");
        self.primary = next;
        log(format!("  promoted server {next}"));
        if let Some((_, address)) = &self.pooler {
            redirect(address, self.servers[next].port());
        }
    }

    fn inject_own_fault(&mut self, rng: &mut Rng) -> bool {
        if let Some((slow_errors, application)) = &self.shared_pool
            && rng.percent(70)
        {
            self.inject_sql_errors(slow_errors, rng);
            // The responses that were held arrive now.
            sleep(1.0);
            application.assert_own_responses();
            return false;
        }
        let primary = &mut self.servers[self.primary];
        let seconds = rng.pick(&[0.5, 4.0, 14.0]);
        match (rng.below(4), &mut self.pooler) {
            (0, Some((pooler, _))) => {
                log("  restarting the pooler");
                pooler.restart().unwrap();
            }
            (1, Some((_, address))) => {
                let disruption =
                    rng.pick(&[Disruption::Hang, Disruption::LoseResponses, Disruption::Reset]);
                log(format!("  {disruption:?} behind the pooler for {seconds} s"));
                disruption.begin(address);
                sleep(seconds);
                disruption.end(address);
            }
            (0 | 2, _) => {
                log(format!("  crash for {seconds} s"));
                primary.crash();
                sleep(seconds);
                primary.restart().unwrap();
            }
            _ => {
                log(format!("  read-only for {seconds} s"));
                for (value, seconds) in [("on", seconds), ("off", 0.0)] {
                    primary
                        .sql(&format!("ALTER SYSTEM SET default_transaction_read_only = {value}"))
                        .unwrap();
                    primary.sql("SELECT pg_reload_conf()").unwrap();
                    sleep(seconds);
                }
            }
        }
        false
    }

    fn heal(&mut self, network: &Network) {
        if let Some((_, application)) = &self.shared_pool {
            application.assert_own_responses();
        }
        if self.standbys.len() == 2 {
            return;
        }
        self.standbys = [1, 2].map(|offset| (self.primary + offset) % 3).into();
        for &index in &self.standbys {
            self.servers[index] = self.servers[self.primary].standby().unwrap();
            if self.pooler.is_none() {
                network.replace_server(index, self.servers[index].port());
            }
        }
    }
}
