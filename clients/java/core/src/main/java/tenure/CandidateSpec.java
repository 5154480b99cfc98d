package tenure;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * A candidate's settings, and the requests that are built from them.
 *
 * @param singleAttempt whether it makes a single attempt
 * @param slot what that attempt records, or null
 */
record CandidateSpec(String election, String id, Options options, boolean singleAttempt, String slot) {
    private static final List<String> JOB_PARAMETERS = List.of("create_job", "expect_every_ms");

    long ttl() {
        return Long.parseLong(options.parameters().get("ttl_ms"));
    }

    long waitMillis() {
        return singleAttempt ? Long.parseLong(options.parameters().get("wait_ms")) : 0;
    }

    /** Whether a caller of the application waits for this single attempt. */
    boolean isDirectCall() {
        return singleAttempt && !options.isScheduledRun();
    }

    boolean isService() {
        return !singleAttempt && options.isService();
    }

    /** Contends, or resumes the tenure of {@code key} if that is not null. */
    Port.Request put(boolean canResume, String key, long storeTimeoutMillis, long waitLeftMillis) {
        var query = new TreeMap<>(options.parameters());
        query.put("checks", "true");
        // A waiting caller gives up by closing its request, and an unread grant would keep the lock for a lease.
        // A job accepts that: without a grant, one failed check would spend its slot.
        if (waitMillis() == 0 || slot != null || key != null) {
            query.put("grant", "true");
        }
        query.put("wait_ms", Long.toString(waitLeftMillis));
        query.put("timeout_ms", Long.toString(storeTimeoutMillis));
        query.put("hang_ms", Long.toString(Math.max(ttl(), Long.parseLong(query.get("hang_ms")))));
        query.putAll(jobParameters());
        query.remove("scheduled");
        query.remove("service");
        if (isService()) {
            query.put("service", "true");
        }
        if (singleAttempt && options.reportsResult()) {
            query.put("run", "true");
        }
        if (options.sendsPid() && ThisProcess.STARTED != null && ThisProcess.HOST != null) {
            query.put("pid", Long.toString(ThisProcess.PID));
            query.put("pid_started", ThisProcess.STARTED);
            query.put("pid_host", ThisProcess.HOST);
        }
        if (key != null || !singleAttempt) {
            query.remove("wait_ms");
        } else if (slot != null) {
            query.put("slot", slot);
        }
        if (key != null) {
            query.put("resume", key);
        } else if (canResume) {
            query.put("resumable", "true");
        }
        return new Port.Request("PUT", List.of("elections", election, "candidates", id), query);
    }

    private Map<String, String> jobParameters() {
        var query = new TreeMap<>(options.parameters());
        query.keySet().retainAll(JOB_PARAMETERS);
        query.putIfAbsent("create_job", Boolean.toString(slot != null));
        return query;
    }

    /** With {@code portId}, any other port rejects the request. The in-memory port has no id. */
    Port.Request check(String portId) {
        Map<String, String> query = portId.isEmpty() ? Map.of() : Map.of("port", portId);
        return new Port.Request("POST", List.of("elections", election, "candidates", id, "check"), query);
    }

    /** A waiting candidate has no token, and a run that is not reported has no result. */
    Port.Request delete(String portId, Long token, RunResult result, String key) {
        var query = new TreeMap<>(check(portId).query());
        if (key != null) {
            query.put("resume", key);
            query.put("slot", slot == null ? "" : slot);
            query.putAll(jobParameters());
        }
        if (token != null) {
            query.put("token", Long.toUnsignedString(token));
        }
        if (token != null && result != null) {
            query.putAll(result.parameters());
        }
        return new Port.Request("DELETE", List.of("elections", election, "candidates", id), query);
    }

    @Override
    public String toString() {
        return id + " in " + election;
    }
}
