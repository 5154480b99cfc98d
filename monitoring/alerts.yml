# Prometheus alerting rules. Each description says how to respond, and must stay on one line for `tenure explain`.
# `job` names a cluster: give each its own scrape job.
# Maintenance raises no alert: a host may take ten minutes to reboot, and an upgrade may move each leader several times.
groups:
  - name: tenure-elections
    rules:
      # A service with partitions has one series for all of them, and seats may be free. Jobs and locks have none between runs.
      # A pause silences this and JobOverdue only if all nodes agree: one that is cut off may have missed its end.
      - alert: ElectionLeaderless
        expr: >-
          max by (job, election) (tenure_election_has_leader{election!~".*/seat/[0-9]+"}) == 0
          unless min by (job, election) (tenure_election_paused) == 1
          unless on (job, election) tenure_election_part_of
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No leader for {{ $labels.election }}"
          description: "No process is doing this work. Start the application, fix its health check, or end its ban with tenure unban. If it is retired, remove it with tenure forget. List the candidates: tenure status {{ $labels.election }}"
      - alert: ElectionTwoLeaders
        expr: sum by (job, election) (tenure_is_leader) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} processes claim leadership of {{ $labels.election }}"
          description: "Only one process may lead. Check whether two clusters share a scrape job, or the scrape interval is long. If not, stop all but the one with the highest token, and keep their logs."
      - alert: ElectionsNotWatched
        expr: max by (job) (tenure_elections_left_out) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} omit elections from their metrics"
          description: "A node reports 500 elections at most, so the others raise no alert. Name those that matter in the scrape job, under params.election."
      - alert: ElectionFlapping
        # An upgrade finishes within `for`. "(others)" aggregates many elections, so it says nothing about any one.
        # The last two lines leave out jobs and locks, both while they are free and while they are in use.
        expr: >-
          round(sum by (job, election) (max by (job, election, reason) (increase(tenure_leader_changes_total{election!="(others)"}[15m])))) > 3
          and on (job, election) max by (job, election) (tenure_election_has_leader)
          unless on (job, election) tenure_election_intermittent
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.election }} changed leader {{ $value | humanize }} times in 15 minutes"
          description: "If the tenures expired, reduce the load or lengthen --ttl. If the leaders resigned, fix the cause that the history shows in brackets, or read the log of tenure run. See each change: tenure history {{ $labels.election }}"
      - alert: ElectionPausedTooLong
        expr: max by (job, election) (tenure_election_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An operator paused {{ $labels.election }} more than an hour ago"
          description: "There will be no failover while it is paused. Resume it when the maintenance is over: tenure resume {{ $labels.election }}"
      - alert: LeaseTight
        # Even a late renewal resets the lease, so the rule measures how often the remaining lease is short.
        # A single late renewal does not fire, even with a long scrape interval.
        expr: quantile_over_time(0.15, (tenure_lease_remaining_seconds / tenure_lease_ttl_seconds)[2m:5s]) < 0.4
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.candidate }} renews its lease on {{ $labels.election }} late"
          description: "The leader of {{ $labels.election }} is about to lose its lease. Check its host's load and the network: run tenure doctor there."

      - alert: StoreUnreachable
        expr: tenure_store_up == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach its store"
          description: "This process stops its work when its lease expires. Check the store from that machine: tenure doctor --url URL"

  - name: tenure-work
    rules:
      - alert: JobFailed
        # The verdict decides whether a failure counts. Only "restarting", of a service with the same name, outranks "failed".
        # It keeps firing while no job can be read, or an outage would page for the same run again.
        expr: >-
          max by (job, election, result) (tenure_job_last_result{result=~"failed|timed_out|lost"}
          unless on (job, instance, election) tenure_election_condition{condition!~"failed|restarting"})
          or (max by (job, election, result) (ALERTS{alertname="JobFailed", alertstate="firing"})
          and on (job) (tenure_store_up == 0 or up == 0) unless on (job) tenure_job_last_result)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The last run of {{ $labels.election }} did not succeed: {{ $labels.result }}"
          description: "The next success ends this alert, and so does tenure jobs {{ $labels.election }} --acknowledge. See where and when it ran, and read its log there: tenure jobs {{ $labels.election }}"
      - alert: JobFailingOften
        # JobFailed misses a job whose next run succeeds within a minute. A job that it reported needs no second alert.
        # Unlike increase(), changes() is not misled when a lost run turns out to have succeeded.
        # The count includes attempts, so a job with retries must also have been seen to fail for good.
        # A forgotten job ends the alert, but a restart of the store or agent does not.
        expr: >-
          max by (job, election) (changes(tenure_job_failed_runs_total[1h])) >= 3
          and on (job, election) max_over_time(tenure_job_failed_runs_total[2m])
          unless on (job, election) tenure_election_condition{condition=~"removed|acknowledged"}
          unless on (job, election) (max_over_time(tenure_job_attempt[1h]) > 1
          unless on (job, election) max_over_time(tenure_election_condition{condition="failed"}[1h]))
          unless on (job, election) max_over_time(ALERTS{alertname="JobFailed", alertstate="firing"}[1h])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.election }} has failed {{ $value }} times in the last hour"
          description: "Its last run may have succeeded. See where and when it failed, and read its log there: tenure jobs {{ $labels.election }}"
      - alert: JobOverdue
        expr: >-
          time() - max by (job, election) (tenure_job_overdue_timestamp_seconds) > 0
          unless min by (job, election) (tenure_election_paused) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.election }} is overdue by {{ $value | humanizeDuration }}"
          description: "No run has succeeded within --expect-every, or a wrong clock dated one in the future. If no run hangs or is in the future, check the scheduler. If the job is retired, remove it with tenure forget. See its runs: tenure jobs {{ $labels.election }}"
      - alert: CrontabRejected
        expr: tenure_cron_last_reload_successful == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has rejected its new crontab"
          description: "It still runs the previous jobs, and would not start again. Correct the lines that it logged, and reload the file. Only a scrape of tenure cron --http raises this alert. See the errors: tenure cron FILE --dry-run"
      - alert: CrontabWaiting
        expr: max by (job) (tenure_cron_waiting or tenure_election_condition{condition="crontab_waiting"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A crontab in {{ $labels.job }} has waited for ten minutes to take over"
          description: "Its new unnamed entries do not run. Stop the schedulers of the other version, or resume the paused prefix. Give different crontabs different names. See which: tenure check --all"
      - alert: ServiceRestarting
        # A single crash counts for one minute, so it does not fire. The range spans the handovers of a crash loop.
        expr: max by (job, election) (max_over_time(tenure_service_restarting[1m])) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The command of {{ $labels.election }} keeps exiting or failing its check"
          description: "No instance keeps this service running. See its last exit status and its leader, and read the log there: tenure status {{ $labels.election }}"
      - alert: ServiceFailing
        expr: max by (job, election) (max_over_time(tenure_service_failing[1m])) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.election }} has failed repeatedly"
          description: "It may be running now. See where and why it last failed, and read the log there: tenure status {{ $labels.election }}"
      - alert: ServiceRunsTwice
        # Only the name's own election has a token. The condition alone would hide this behind a crashing partition.
        expr: >-
          count by (job, election) (tenure_election_token and on (job, instance, election) tenure_election_condition{kind="partitioned"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.election }} runs both with and without --partitions"
          description: "An instance of 0.1.11 or a client library does not wait for the other form, so the work is done twice (see docs/partitions.md). Stop all instances of one: tenure status {{ $labels.election }}"
      - alert: JobsNotWatched
        expr: max by (job) (tenure_jobs_left_out or tenure_job_last_result{result="unreadable"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} omits jobs from its metrics"
          description: "A run record is unreadable, or there are more than 1000 jobs. Forget old ones, or name those that matter in the scrape job, under params.election. See which: tenure jobs. If that is slow, remove old lock names: tenure forget --unused-for 7d"

  - name: tenure-quorum
    rules:
      - alert: NodeDown
        expr: up{job=~".*tenure.*"} == 0 or tenure_node_up == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: "Restart the process. If a node's host is permanently lost, replace the node as docs/recovery.md describes, or add another: tenure cluster add"
      # Three cases: no node has had recent quorum contact; none has had any since it started, so none reports an age; all
      # nodes are down and the remaining workers cannot connect. Workers of other jobs may use another store.
      # A target that is down says nothing about the store, unless it is a node. After ten minutes without any target, this
      # fires all the same, because no other critical alert can.
      - alert: QuorumLost
        expr: >-
          min by (job) (tenure_raft_last_contact_seconds) > 10
          or (max by (job) (time() - process_start_time_seconds and tenure_node_up == 1) > 60
          unless min by (job) (tenure_raft_last_contact_seconds))
          or (max by (job) (tenure_store_up{job=~".*tenure.*"} or up{job=~".*tenure.*"}) == 0
          and on (job) (tenure_store_up or max_over_time(tenure_node_up[15m])
          or max by (job) (max_over_time(up{job=~".*tenure.*"}[10m])) == 0))
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has lost its quorum"
          description: "No leader can be elected, and every leader stops when its lease expires. Start the external store, or the nodes that tenure cluster status cannot reach. If most nodes are lost for good, follow docs/recovery.md. If the store works, check that an agent runs, and check Prometheus's route and access token."
      - alert: QuorumOneFailureFromLoss
        expr: max by (job) (tenure_quorum_failure_tolerance) == 0 and max by (job) (tenure_quorum_voters) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more voter fails"
          description: "Start the missing node, or repair the slow disk or broken link. See which: tenure cluster status"
      - alert: NodeCutOff
        expr: >-
          (tenure_raft_last_contact_seconds > 10
          or (time() - process_start_time_seconds > 60 and tenure_node_up == 1 unless tenure_raft_last_contact_seconds))
          and on (job) min by (job) (tenure_raft_last_contact_seconds) < 10
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is partitioned from the quorum"
          description: "Check the network between this node and the others."
      - alert: QuorumLeaderFlapping
        expr: round(max by (job) (increase(tenure_raft_leader_changes_total[15m]))) > 3
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "The quorum of {{ $labels.job }} changed leader {{ $value | humanize }} times in 15 minutes"
          description: "Heartbeats are delayed. Check CPU load, disks and network, or raise --election-timeout."
      - alert: DiskSlow
        # A write that hangs never reaches the histogram.
        expr: >-
          max by (job, instance) (tenure_disk_slow) == 1
          or histogram_quantile(0.99, sum by (job, instance, le) (rate(tenure_wal_fsync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }}{{ if ge $value 1.0 }} or more{{ end }} for a write"
          description: "Writes are slow, or one hangs (tenure_disk_slow). Every change waits until a majority of the voters has written it. Give the data directory a faster disk, or one of its own."
      - alert: CertificateEndsSoon
        # A certificate valid for less than five weeks counts only in the last fifth of its lifetime.
        expr: tenure_cert_expiry_timestamp_seconds - time() < 7 * 86400 unless tenure_cert_ends_soon == 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "The other nodes and the clients will then reject this node. Renew the certificate as docs/security.md describes: tenure certs issue --renew NAME"
      - alert: ClientCertificateEndsSoon
        # Nodes report only certificates in their last month, or in the last fifth of their lifetime.
        expr: min by (job, client) (tenure_client_cert_expiry_timestamp_seconds) - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of client {{ $labels.client }} expires in {{ $value | humanizeDuration }}"
          description: "Every service that uses it will then stop. Renew the certificate as docs/security.md describes, and copy it to their hosts: tenure certs issue --renew --client {{ $labels.client }}"
      - alert: ConnectionsRefused
        # A probe that only checks whether the port is open counts as "vanished".
        expr: sum by (job, instance, reason) (increase(tenure_refused_connections_total{reason!="vanished"}[10m])) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections: {{ $labels.reason }}"
          description: "See what the reason means, and what to do: tenure explain {{ $labels.reason }}"
