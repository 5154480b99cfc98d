# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - name: an election without a leader alerts, one of which a node knows nothing does not
    interval: 5s
    input_series:
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="a"}'
        values: '1x5 0x20 1x10'
      - series: 'tenure_election_has_leader{job="t", instance="n2", election="a"}'
        values: '1x5 0x20 1x10'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="b"}'
        values: '0x40'
      - series: 'tenure_election_has_leader{job="t", instance="n2", election="b"}'
        values: '1x40'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="orders/seat/3"}'
        values: '0x40'
    alert_rule_test:
      - {eval_time: 50s, alertname: ElectionLeaderless, exp_alerts: []}
      - eval_time: 70s
        alertname: ElectionLeaderless
        exp_alerts:
          - exp_labels: {severity: critical, job: t, election: a}
            exp_annotations:
              summary: No leader for a
              description: "No process is doing this work. Start the application, fix its health check, or end its ban with tenure unban. If it is retired, remove it with tenure forget. List the candidates: tenure status a"
      - {eval_time: 150s, alertname: ElectionLeaderless, exp_alerts: []}

  - name: a pause silences the leaderless and overdue alerts until any node has seen its end
    interval: 1m
    input_series:
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="a"}'
        values: '0x10'
      - series: 'tenure_job_overdue_timestamp_seconds{job="t", instance="n1", election="a"}'
        values: '0x10'
      - series: 'tenure_election_paused{job="t", instance="n1", election="a"}'
        values: '1x5 0x4'
      - series: 'tenure_election_paused{job="t", instance="n2", election="a"}'
        values: '1x10'
    alert_rule_test:
      - {eval_time: 5m, alertname: ElectionLeaderless, exp_alerts: []}
      - {eval_time: 5m, alertname: JobOverdue, exp_alerts: []}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="ElectionLeaderless"}', value: 1}
          - {labels: '{alertname="JobOverdue"}', value: 1}

  - name: a stopped service with partitions raises one alert
    interval: 5s
    input_series:
      - {series: 'tenure_election_has_leader{job="t", election="orders"}', values: '0x20'}
      - {series: 'tenure_election_has_leader{job="t", election="orders/0"}', values: '0x20'}
      - {series: 'tenure_election_has_leader{job="t", election="orders/count"}', values: '0x20'}
      - {series: 'tenure_election_part_of{job="t", election="orders/0", service="orders"}', values: '1x20'}
      - {series: 'tenure_election_part_of{job="t", election="orders/count", service="orders"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, election) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ElectionLeaderless", election="orders"}', value: 1}

  - name: a job that fails between successes alerts, and one late result or a job that JobFailed reports does not
    interval: 1m
    input_series:
      - {series: 'tenure_job_failed_runs_total{job="t", election="often"}', values: '0 1 1 2 2 3x10'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="forgotten"}', values: '0 1 1 2 2 3 3 stale'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="retried"}', values: '0 1 1 2 2 3x10'}
      - {series: 'tenure_job_attempt{job="t", election="retried"}', values: '1 2 1 2 1 2 1x9'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="late"}', values: '40 41 40x12'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="always"}', values: '1+1x15'}
      - {series: 'tenure_job_last_result{job="t", election="always", result="failed"}', values: '1x15'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="repaired"}', values: '1+1x4 5x10'}
      - {series: 'tenure_job_last_result{job="t", election="repaired", result="failed"}', values: '1x4 stale'}
    promql_expr_test:
      - expr: count by (alertname, election) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="JobFailingOften", election="often"}', value: 1}
          - {labels: '{alertname="JobFailed", election="always"}', value: 1}
    alert_rule_test:
      - {eval_time: 4m, alertname: JobFailingOften, exp_alerts: []}

  - name: a name that runs both with and without partitions
    interval: 5s
    input_series:
      - {series: 'tenure_election_condition{job="t", election="orders", kind="partitioned"}', values: '1x40'}
      - {series: 'tenure_election_token{job="t", election="orders"}', values: '7x20 stale'}
      - {series: 'tenure_election_condition{job="t", election="web", kind="service"}', values: '1x40'}
      - {series: 'tenure_election_token{job="t", election="web"}', values: '8x40'}
    promql_expr_test:
      - expr: count by (alertname, election) (ALERTS{alertstate="firing"})
        eval_time: 90s
        exp_samples:
          - {labels: '{alertname="ServiceRunsTwice", election="orders"}', value: 1}
    alert_rule_test:
      - {eval_time: 150s, alertname: ServiceRunsTwice, exp_alerts: []}

  - name: two leaders
    interval: 5s
    input_series:
      - series: 'tenure_is_leader{job="t", instance="n1", election="a", candidate="n1"}'
        values: '1x20'
      - series: 'tenure_is_leader{job="t", instance="n2", election="a", candidate="n2"}'
        values: '0 1x19'
    alert_rule_test:
      - {eval_time: 25s, alertname: ElectionTwoLeaders, exp_alerts: []}
      - eval_time: 40s
        alertname: ElectionTwoLeaders
        exp_alerts:
          - exp_labels: {severity: critical, job: t, election: a}
            exp_annotations:
              summary: 2 processes claim leadership of a
              description: "Only one process may lead. Check whether two clusters share a scrape job, or the scrape interval is long. If not, stop all but the one with the highest token, and keep their logs."

  - name: changes are counted once, however many nodes saw them
    interval: 1m
    input_series:
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="a", reason="died"}'
        values: '0x5 1 2 3 3x60'
      - series: 'tenure_leader_changes_total{job="t", instance="n2", election="a", reason="died"}'
        values: '0x5 1 2 3 3x60'
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="b", reason="expired"}'
        values: '0+2x40 80x30'
      # A rolling upgrade of seven instances, each of which was the leader when it restarted.
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="c", reason="resigned"}'
        values: '0x5 1+1x6 7x60'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="c"}'
        values: '1x70'
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="(others)", reason="expired"}'
        values: '0+9x70'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="a"}'
        values: '1x70'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="b"}'
        values: '1x70'
      # A job that runs every minute.
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="nightly", reason="resigned"}'
        values: '0+1x70'
    alert_rule_test:
      - {eval_time: 20m, alertname: ElectionFlapping, exp_alerts: []}
      - eval_time: 30m
        alertname: ElectionFlapping
        exp_alerts:
          - exp_labels: {severity: warning, job: t, election: b}
            exp_annotations:
              summary: b changed leader 30 times in 15 minutes
              description: "If the tenures expired, reduce the load or lengthen --ttl. If the leaders resigned, fix the cause that the history shows in brackets, or read the log of tenure run. See each change: tenure history b"
      - {eval_time: 60m, alertname: ElectionFlapping, exp_alerts: []}

  - name: elections without numbers of their own
    interval: 1m
    input_series:
      - series: 'tenure_elections_left_out{job="t", instance="n1"}'
        values: '0x5 1x20'
    alert_rule_test:
      - {eval_time: 10m, alertname: ElectionsNotWatched, exp_alerts: []}
      - eval_time: 20m
        alertname: ElectionsNotWatched
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: "The nodes of t omit elections from their metrics"
              description: "A node reports 500 elections at most, so the others raise no alert. Name those that matter in the scrape job, under params.election."

  - name: the quorum, on its way down
    interval: 15s
    input_series:
      - series: 'tenure_quorum_voters{job="t", instance="n1"}'
        values: '3x100'
      - series: 'tenure_quorum_failure_tolerance{job="t", instance="n1"}'
        values: '1x10 0x50 -1x40'
      - series: 'tenure_raft_last_contact_seconds{job="t", instance="n1"}'
        values: '0x60 15+15x40'
      - series: 'tenure_raft_last_contact_seconds{job="t", instance="n2"}'
        values: '15+15x100'
      - series: 'tenure_quorum_voters{job="alone", instance="n1"}'
        values: '1x100'
      - series: 'tenure_quorum_failure_tolerance{job="alone", instance="n1"}'
        values: '0x100'
    alert_rule_test:
      - {eval_time: 9m, alertname: QuorumOneFailureFromLoss, exp_alerts: []}
      - eval_time: 14m
        alertname: QuorumOneFailureFromLoss
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: "t loses its quorum if one more voter fails"
              description: "Start the missing node, or repair the slow disk or broken link. See which: tenure cluster status"
      - eval_time: 9m
        alertname: NodeCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n2}
            exp_annotations:
              summary: "n2 is partitioned from the quorum"
              description: "Check the network between this node and the others."
      - {eval_time: 9m, alertname: QuorumLost, exp_alerts: []}
      - eval_time: 17m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: t}
            exp_annotations:
              summary: "t has lost its quorum"
              description: "No leader can be elected, and every leader stops when its lease expires. Start the external store, or the nodes that tenure cluster status cannot reach. If most nodes are lost for good, follow docs/recovery.md. If the store works, check that an agent runs, and check Prometheus's route and access token."

  - name: nodes that have heard no quorum since they were started
    interval: 15s
    input_series:
      - series: 'process_start_time_seconds{job="t", instance="n1"}'
        values: '0x20'
      - series: 'tenure_node_up{job="t", instance="n1"}'
        values: '1x20'
      - series: 'process_start_time_seconds{job="cut", instance="n1"}'
        values: '0x20'
      - series: 'tenure_node_up{job="cut", instance="n1"}'
        values: '1x20'
      - series: 'process_start_time_seconds{job="cut", instance="n2"}'
        values: '0x20'
      - series: 'tenure_node_up{job="cut", instance="n2"}'
        values: '1x20'
      - series: 'tenure_raft_last_contact_seconds{job="cut", instance="n2"}'
        values: '0x20'
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorumLost, exp_alerts: []}
      - {eval_time: 1m, alertname: NodeCutOff, exp_alerts: []}
      - eval_time: 2m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: t}
            exp_annotations:
              summary: "t has lost its quorum"
              description: "No leader can be elected, and every leader stops when its lease expires. Start the external store, or the nodes that tenure cluster status cannot reach. If most nodes are lost for good, follow docs/recovery.md. If the store works, check that an agent runs, and check Prometheus's route and access token."
      - eval_time: 2m
        alertname: NodeCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: cut, instance: n1}
            exp_annotations:
              summary: "n1 is partitioned from the quorum"
              description: "Check the network between this node and the others."

  - name: all nodes are gone, with and without a worker that is left, and all but one; a worker's Redis is gone
    interval: 15s
    input_series:
      - series: 'up{job="tenure-a", instance="n1"}'
        values: '1x4 0x20'
      - series: 'up{job="tenure-a", instance="n2"}'
        values: '1x4 0x20'
      - series: 'tenure_store_up{job="tenure-a", instance="n1"}'
        values: '1x4 stale'
      - series: 'tenure_node_up{job="tenure-a", instance="n1"}'
        values: '1x4 stale'
      - series: 'up{job="tenure-b", instance="n1"}'
        values: '1x4 0x20'
      - series: 'up{job="tenure-b", instance="w1"}'
        values: '1x24'
      - series: 'tenure_store_up{job="tenure-b", instance="w1"}'
        values: '1x4 0x20'
      - series: 'up{job="tenure-c", instance="n1"}'
        values: '1x4 0x20'
      - series: 'up{job="tenure-c", instance="n2"}'
        values: '1x24'
      - series: 'tenure_store_up{job="tenure-c", instance="n2"}'
        values: '1x24'
      - series: 'tenure_store_up{job="billing", instance="w1"}'
        values: '1x4 0x20'
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorumLost, exp_alerts: []}
      - eval_time: 2m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: tenure-a}
            exp_annotations:
              summary: "tenure-a has lost its quorum"
              description: "No leader can be elected, and every leader stops when its lease expires. Start the external store, or the nodes that tenure cluster status cannot reach. If most nodes are lost for good, follow docs/recovery.md. If the store works, check that an agent runs, and check Prometheus's route and access token."
          - exp_labels: {severity: critical, job: tenure-b}
            exp_annotations:
              summary: "tenure-b has lost its quorum"
              description: "No leader can be elected, and every leader stops when its lease expires. Start the external store, or the nodes that tenure cluster status cannot reach. If most nodes are lost for good, follow docs/recovery.md. If the store works, check that an agent runs, and check Prometheus's route and access token."

  - name: each renewal comes late, and one did
    interval: 5s
    input_series:
      - series: 'tenure_lease_remaining_seconds{job="t", instance="n1", election="a", candidate="n1"}'
        values: '4 3 2 1 4 3 2 1 4 3 2 1 4 3 2 1 4 3 2 1 4 3 2 1 4x60'
      - series: 'tenure_lease_remaining_seconds{job="t", instance="n2", election="b", candidate="n2"}'
        values: '4 4 4 1 4x80'
      - series: 'tenure_lease_ttl_seconds{job="t", instance="n1", election="a", candidate="n1"}'
        values: '5x84'
      - series: 'tenure_lease_ttl_seconds{job="t", instance="n2", election="b", candidate="n2"}'
        values: '5x84'
    alert_rule_test:
      - eval_time: 1m
        alertname: LeaseTight
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1, election: a, candidate: n1}
            exp_annotations:
              summary: "n1 renews its lease on a late"
              description: "The leader of a is about to lose its lease. Check its host's load and the network: run tenure doctor there."
      - {eval_time: 5m, alertname: LeaseTight, exp_alerts: []}

  - name: a lease that is renewed late, a long pause, a certificate, a node that is gone
    interval: 15s
    input_series:
      - series: 'tenure_lease_remaining_seconds{job="t", instance="n1", election="a", candidate="n1"}'
        values: '4x10 1x300'
      - series: 'tenure_lease_ttl_seconds{job="t", instance="n1", election="a", candidate="n1"}'
        values: '5x310'
      - series: 'tenure_lease_remaining_seconds{job="t", instance="n2", election="b", candidate="n2"}'
        values: '4x11 1 4x290'
      - series: 'tenure_lease_ttl_seconds{job="t", instance="n2", election="b", candidate="n2"}'
        values: '5x310'
      - series: 'tenure_election_paused{job="t", instance="n1", election="a"}'
        values: '1x310'
      - series: 'tenure_cert_expiry_timestamp_seconds{job="t", instance="n1"}'
        values: '86400x310'
      - series: 'tenure_cert_expiry_timestamp_seconds{job="t", instance="short"}'
        values: '86400x310'
      - series: 'tenure_cert_ends_soon{job="t", instance="short"}'
        values: '0x310'
      - series: 'up{job="my-tenure", instance="n2"}'
        values: '0x310'
      - series: 'tenure_store_up{job="t", instance="w1"}'
        values: '1x4 0x300'
      - series: 'tenure_raft_leader_changes_total{job="t", instance="n1"}'
        values: '0+1x310'
      - series: 'tenure_wal_fsync_seconds_bucket{job="t", instance="n1", le="0.1"}'
        values: '0x310'
      - series: 'tenure_wal_fsync_seconds_bucket{job="t", instance="n1", le="0.2"}'
        values: '0+10x310'
      - series: 'tenure_wal_fsync_seconds_bucket{job="t", instance="n1", le="+Inf"}'
        values: '0+10x310'
      - series: 'tenure_refused_connections_total{job="t", instance="n1", reason="other_ca"}'
        values: '0+1x310'
      - series: 'tenure_refused_connections_total{job="t", instance="n1", reason="vanished"}'
        values: '0+9x310'
    alert_rule_test:
      - eval_time: 4m
        alertname: LeaseTight
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1, election: a, candidate: n1}
            exp_annotations:
              summary: "n1 renews its lease on a late"
              description: "The leader of a is about to lose its lease. Check its host's load and the network: run tenure doctor there."
      - eval_time: 61m
        alertname: ElectionPausedTooLong
        exp_alerts:
          - exp_labels: {severity: warning, job: t, election: a}
            exp_annotations:
              summary: "An operator paused a more than an hour ago"
              description: "There will be no failover while it is paused. Resume it when the maintenance is over: tenure resume a"
      - eval_time: 0m
        alertname: CertificateEndsSoon
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1}
            exp_annotations:
              summary: The certificate of n1 expires in 1d 0h 0m 0s
              description: "The other nodes and the clients will then reject this node. Renew the certificate as docs/security.md describes: tenure certs issue --renew NAME"
      - {eval_time: 9m, alertname: NodeDown, exp_alerts: []}
      - eval_time: 11m
        alertname: NodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: my-tenure, instance: n2}
            exp_annotations:
              summary: n2 is down
              description: "Restart the process. If a node's host is permanently lost, replace the node as docs/recovery.md describes, or add another: tenure cluster add"
      - {eval_time: 1m, alertname: StoreUnreachable, exp_alerts: []}
      - eval_time: 2m
        alertname: StoreUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: w1}
            exp_annotations:
              summary: w1 cannot reach its store
              description: "This process stops its work when its lease expires. Check the store from that machine: tenure doctor --url URL"
      - eval_time: 25m
        alertname: QuorumLeaderFlapping
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: The quorum of t changed leader 60 times in 15 minutes
              description: "Heartbeats are delayed. Check CPU load, disks and network, or raise --election-timeout."
      - eval_time: 30m
        alertname: ConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1, reason: other_ca}
            exp_annotations:
              summary: "n1 is rejecting connections: other_ca"
              description: "See what the reason means, and what to do: tenure explain other_ca"
      - eval_time: 20m
        alertname: DiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1}
            exp_annotations:
              summary: The disk of n1 takes 199ms for a write
              description: "Writes are slow, or one hangs (tenure_disk_slow). Every change waits until a majority of the voters has written it. Give the data directory a faster disk, or one of its own."

  - name: a hung disk is slow, although it finishes no write
    interval: 1m
    input_series:
      - series: 'tenure_disk_slow{job="t", instance="n1"}'
        values: '1x10'
      - series: 'tenure_disk_slow{job="t", instance="n2"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 7m
        alertname: DiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: n1}
            exp_annotations:
              summary: The disk of n1 takes 1s or more for a write
              description: "Writes are slow, or one hangs (tenure_disk_slow). Every change waits until a majority of the voters has written it. Give the data directory a faster disk, or one of its own."

  - name: a client's certificate is named once, however many nodes have seen it, and only in its last week
    interval: 1m
    input_series:
      - series: 'tenure_client_cert_expiry_timestamp_seconds{job="t", instance="n1", client="web"}'
        values: '86400x5'
      - series: 'tenure_client_cert_expiry_timestamp_seconds{job="t", instance="n2", client="web"}'
        values: '172800x5'
      - series: 'tenure_client_cert_expiry_timestamp_seconds{job="t", instance="n2", client="cron"}'
        values: '1728000x5'
    alert_rule_test:
      - eval_time: 0m
        alertname: ClientCertificateEndsSoon
        exp_alerts:
          - exp_labels: {severity: warning, job: t, client: web}
            exp_annotations:
              summary: The certificate of client web expires in 1d 0h 0m 0s
              description: "Every service that uses it will then stop. Renew the certificate as docs/security.md describes, and copy it to their hosts: tenure certs issue --renew --client web"

  - name: an outage of the store does not resolve a failed job, but forgetting it does
    interval: 1m
    input_series:
      - {series: 'tenure_job_last_result{job="t", election="bad", result="failed"}', values: '1 1 1 stale _ 1 stale'}
      - {series: 'tenure_store_up{job="t"}', values: '1 1 1 0 0 1 1 1'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="JobFailed", alertstate="firing"})', eval_time: 4m, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="JobFailed"})', eval_time: 7m, exp_samples: []}

  - name: a failed job alerts only if its verdict says so
    interval: 5s
    input_series:
      - {series: 'tenure_job_last_result{job="t", election="good", result="succeeded"}', values: '1x40'}
      - {series: 'tenure_election_condition{job="t", election="good", condition="succeeded"}', values: '1x40'}
      - {series: 'tenure_job_last_result{job="t", election="bad", result="timed_out"}', values: '1x40'}
      - {series: 'tenure_election_condition{job="t", election="bad", condition="failed"}', values: '1x40'}
      - {series: 'tenure_job_last_result{job="t", election="retried", result="failed"}', values: '1x40'}
      - {series: 'tenure_election_condition{job="t", election="retried", condition="retrying"}', values: '1x40'}
      - {series: 'tenure_job_last_result{job="t", election="repaired", result="lost"}', values: '1x40'}
      - {series: 'tenure_election_condition{job="t", election="repaired", condition="acknowledged"}', values: '1x40'}
      - {series: 'tenure_job_last_result{job="t", election="old", result="failed"}', values: '1x40'}
      - {series: 'tenure_election_condition{job="t", election="old", condition="removed"}', values: '1x40'}
      - {series: 'tenure_job_failed_runs_total{job="t", election="old"}', values: '0 1 2 3x40'}
    alert_rule_test:
      - {eval_time: 90s, alertname: JobFailingOften, exp_alerts: []}
      - eval_time: 90s
        alertname: JobFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: t, election: bad, result: timed_out}
            exp_annotations:
              summary: "The last run of bad did not succeed: timed_out"
              description: "The next success ends this alert, and so does tenure jobs bad --acknowledge. See where and when it ran, and read its log there: tenure jobs bad"

  - name: a job is overdue by the node that knows its latest success
    interval: 5s
    input_series:
      - series: 'tenure_job_overdue_timestamp_seconds{job="t", instance="n1", election="a"}'
        values: '10x60'
      - series: 'tenure_job_overdue_timestamp_seconds{job="t", instance="n2", election="a"}'
        values: '100x60'
    alert_rule_test:
      - {eval_time: 100s, alertname: JobOverdue, exp_alerts: []}
      - eval_time: 220s
        alertname: JobOverdue
        exp_alerts:
          - exp_labels: {severity: critical, job: t, election: a}
            exp_annotations:
              summary: a is overdue by 2m 0s
              description: "No run has succeeded within --expect-every, or a wrong clock dated one in the future. If no run hangs or is in the future, check the scheduler. If the job is retired, remove it with tenure forget. See its runs: tenure jobs a"

  - name: a crash loop alerts through its hand-overs, and a single crash does not
    interval: 15s
    input_series:
      - series: 'tenure_service_restarting{job="t", instance="n1", election="once"}'
        values: '1x4 0x20'
      - series: 'tenure_service_restarting{job="t", instance="n1", election="loop"}'
        values: '1x3 stale 1x3 0 1x15'
    alert_rule_test:
      - eval_time: 200s
        alertname: ServiceRestarting
        exp_alerts:
          - exp_labels: {severity: critical, job: t, election: loop}
            exp_annotations:
              summary: The command of loop keeps exiting or failing its check
              description: "No instance keeps this service running. See its last exit status and its leader, and read the log there: tenure status loop"

  - name: repeated failures alert through a hand-over
    interval: 15s
    input_series:
      - series: 'tenure_service_failing{job="t", instance="n1", election="healthy"}'
        values: '0x20'
      - series: 'tenure_service_failing{job="t", instance="n1", election="web"}'
        values: '1x6 stale 1x10'
    alert_rule_test:
      - eval_time: 130s
        alertname: ServiceFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: t, election: web}
            exp_annotations:
              summary: web has failed repeatedly
              description: "It may be running now. See where and why it last failed, and read the log there: tenure status web"

  - name: jobs without metrics are reported, and a busy lock does not flap
    interval: 1m
    input_series:
      - series: 'tenure_jobs_left_out{job="t", instance="n1"}'
        values: '1x40'
      - series: 'tenure_leader_changes_total{job="t", instance="n1", election="lock", reason="resigned"}'
        values: '0+10x40'
      - series: 'tenure_election_has_leader{job="t", instance="n1", election="lock"}'
        values: '1x40'
      - series: 'tenure_election_intermittent{job="t", instance="n1", election="lock"}'
        values: '1x40'
    alert_rule_test:
      - {eval_time: 35m, alertname: ElectionFlapping, exp_alerts: []}
      - eval_time: 11m
        alertname: JobsNotWatched
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: t omits jobs from its metrics
              description: "A run record is unreadable, or there are more than 1000 jobs. Forget old ones, or name those that matter in the scrape job, under params.election. See which: tenure jobs. If that is slow, remove old lock names: tenure forget --unused-for 7d"

  - name: the only agent may be down for ten minutes
    interval: 15s
    input_series:
      - {series: 'up{job="tenure", instance="agent"}', values: '1x4 0x60'}
      - {series: 'tenure_store_up{job="tenure", instance="agent"}', values: '1x4 stale'}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorumLost, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorumLost", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a job keeps failing often while its store restarts
    interval: 15s
    input_series:
      - {series: 'tenure_job_failed_runs_total{job="t", election="a"}', values: '0 1 2 3x8 stale 3x8'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="JobFailingOften", alertstate="firing"})
        eval_time: 210s
        exp_samples: [{labels: '{}', value: 1}]

  - name: a rejected crontab alerts, unless it is corrected at once
    interval: 15s
    input_series:
      - {series: 'tenure_cron_last_reload_successful{job="t", instance="a"}', values: '1 0x10'}
      - {series: 'tenure_cron_last_reload_successful{job="t", instance="b"}', values: '1 0 1x10'}
      - {series: 'tenure_cron_waiting{job="t", instance="a"}', values: '0x11'}
      - {series: 'tenure_cron_waiting{job="cron", instance="c"}', values: '1x11'}
      - {series: 'tenure_election_condition{job="agent", election="shop/crontab/waiting", condition="crontab_waiting"}', values: '1x11'}
    alert_rule_test:
      - eval_time: 2m
        alertname: CrontabWaiting
        exp_alerts:
          - exp_labels: {severity: warning, job: cron}
            exp_annotations:
              summary: A crontab in cron has waited for ten minutes to take over
              description: &crontab_waiting "Its new unnamed entries do not run. Stop the schedulers of the other version, or resume the paused prefix. Give different crontabs different names. See which: tenure check --all"
          - exp_labels: {severity: warning, job: agent}
            exp_annotations:
              summary: A crontab in agent has waited for ten minutes to take over
              description: *crontab_waiting
      - eval_time: 2m
        alertname: CrontabRejected
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: a has rejected its new crontab
              description: "It still runs the previous jobs, and would not start again. Correct the lines that it logged, and reload the file. Only a scrape of tenure cron --http raises this alert. See the errors: tenure cron FILE --dry-run"
