package tenure;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** How a candidate contends. Immutable: each method returns a changed copy. */
public final class Options {
    private static final Duration MAX_DURATION = Duration.ofDays(1);
    private static final Options DEFAULTS =
            new Options(null, true, true, Map.of("ttl_ms", "5000", "hang_ms", "30000", "wait_ms", "0"));

    private final String id;
    private final boolean endsWithProcess;
    private final boolean reportsResult;
    private final Map<String, String> parameters;

    private Options(String id, boolean endsWithProcess, boolean reportsResult, Map<String, String> parameters) {
        this.id = id;
        this.endsWithProcess = endsWithProcess;
        this.reportsResult = reportsResult;
        this.parameters = parameters;
    }

    /** The id {@code HOST-PID}, a lease of 5 s, and 30 s to hang. */
    public static Options defaults() {
        return DEFAULTS;
    }

    /** The name of this candidate. No two candidates of an election may have the same. */
    public Options id(String name) {
        return new Options(Objects.requireNonNull(name, "id"), endsWithProcess, reportsResult, parameters);
    }

    /** The lease. The body is told to stop when a fifth of it is left. */
    public Options ttl(Duration lease) {
        return with("ttl_ms", millis("ttl", lease, 10));
    }

    /** The lease that these options ask for. */
    public Duration ttl() {
        return Duration.ofMillis(Long.parseLong(parameters.get("ttl_ms")));
    }

    /** How long this process may be paused without losing its token, if the port is on the same machine. */
    public Options hang(Duration length) {
        return with("hang_ms", millis("hang", length, 10));
    }

    /**
     * How long {@link Campaign#tryLead} and {@link Campaign#oncePer} wait for their turn; 0 by default.
     *
     * <p>A wait above zero also limits the call in an outage: if the body has not begun a second after the wait, the
     * call has failed. Only a job that may have taken its slot goes on, to learn whether it has.
     */
    public Options patience(Duration length) {
        return with("wait_ms", millis("patience", length, 0));
    }

    /** What observers learn of this candidate when it leads, for example its address. */
    public Options value(String value) {
        return with("value", Objects.requireNonNull(value, "value"));
    }

    /** Candidates with a higher priority succeed first. */
    public Options priority(int priority) {
        return with("priority", priority);
    }

    /** Among equal priorities, candidates with a higher rank succeed first. */
    public Options rank(long rank) {
        return with("rank", rank);
    }

    /**
     * Whether the next candidate may lead as soon as this process is dead, which is the default. Turn it off if the
     * body starts processes that could outlive this one: then the successor waits for the lease.
     */
    public Options endsWithProcess(boolean ends) {
        return new Options(id, ends, reportsResult, parameters);
    }

    /**
     * Whether {@link Campaign#tryLead} and {@link Campaign#oncePer} appear in {@code tenure jobs} with the body's
     * result. By default they do if there is a slot or a deadline, or if the election is a job already.
     */
    public Options reportsResult(boolean reports) {
        // Also if false: a body that then calls Leadership.reportResult wants its run listed.
        return new Options(id, endsWithProcess, reports, parameters).with("create_job", true);
    }

    /** The job is overdue after this long without a success. Zero removes its deadline. */
    public Options expectEvery(Duration period) {
        if (period.isNegative()) {
            throw new IllegalArgumentException("expectEvery cannot be " + period + ": choose zero or more");
        }
        return with("expect_every_ms", period.toMillis()).with("create_job", true);
    }

    /** False if runs are kept out of {@code tenure jobs}. */
    public boolean reportsResult() {
        return reportsResult;
    }

    /**
     * Whether {@link Campaign#lead} and {@link Campaign#start} record a service, which is the default. It is reported
     * when it is stopped or its body throws. Turn it off for elections that come and go.
     */
    public Options service(boolean isService) {
        return with("service", isService);
    }

    /**
     * For a scheduler's plug-in, whose single attempts keep no caller waiting. An outage is then retried beyond the
     * wait, and a body that outlasts its lock unnoticed is logged, in place of a {@link LockLostException}.
     */
    public Options scheduledRun(boolean isScheduled) {
        return with("scheduled", isScheduled);
    }

    private Options with(String name, Object value) {
        var changed = new HashMap<>(parameters);
        changed.put(name, value.toString());
        return new Options(id, endsWithProcess, reportsResult, Map.copyOf(changed));
    }

    private static long millis(String what, Duration length, long min) {
        if (length.compareTo(Duration.ofMillis(min)) < 0 || length.compareTo(MAX_DURATION) > 0) {
            throw new IllegalArgumentException(
                    what + " cannot be " + length + ": choose a length from " + min + " ms to 24 h");
        }
        return length.toMillis();
    }

    String idOrDefault(String defaultId) {
        return id == null ? defaultId : id;
    }

    boolean isService() {
        return !"false".equals(parameters().get("service"));
    }

    boolean isScheduledRun() {
        return "true".equals(parameters().get("scheduled"));
    }

    boolean sendsPid() {
        return endsWithProcess;
    }

    Map<String, String> parameters() {
        return parameters;
    }
}
