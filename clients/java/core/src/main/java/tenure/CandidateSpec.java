package tenure;

import java.time.Duration;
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

    CandidateSpec withWait(long millis) {
        return new CandidateSpec(election, id, options.patience(Duration.ofMillis(millis)), singleAttempt, slot);
    }

    boolean isService(List<?> capabilities) {
        return !singleAttempt && capabilities.contains("service") && options.isService();
    }

    /** The capabilities that a port needs for this; {@code key} is a resume key, or null. */
    List<String> requiredCapabilities(String key) {
        if (key != null) {
            return List.of("resume");
        }
        return slot != null ? List.of("wait_ms", "slot") : singleAttempt ? List.of("wait_ms") : List.of();
    }

    /** Uses only what the port lists: it rejects unknown parameters. */
    Port.Request put(List<?> capabilities, String key, long storeTimeoutMillis) {
        var query = new TreeMap<>(options.parameters());
        query.put("checks", "true");
        query.keySet().removeAll(JOB_PARAMETERS);
        if (capabilities.contains("jobs")) {
            query.putAll(jobParameters());
        }
        query.remove("service");
        if (isService(capabilities)) {
            query.put("service", "true");
        }
        if (capabilities.contains("grant")) {
            query.put("grant", "true");
        }
        if (capabilities.contains("timeout_ms")) {
            query.put("timeout_ms", Long.toString(storeTimeoutMillis));
        }
        if (capabilities.contains("result") && singleAttempt && options.reportsResult()) {
            query.put("run", "true");
        }
        if (capabilities.contains("hang_ms")) {
            query.put("hang_ms", Long.toString(Math.max(ttl(), Long.parseLong(query.get("hang_ms")))));
        } else {
            query.remove("hang_ms");
        }
        if (capabilities.contains("pid")
                && options.sendsPid()
                && ThisProcess.STARTED != null
                && ThisProcess.HOST != null) {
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
        } else if (capabilities.contains("resume")) {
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

    /** With {@code portId}, any other port rejects the request. Older ports have no id. */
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
