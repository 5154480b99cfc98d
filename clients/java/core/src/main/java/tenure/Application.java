package tenure;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * What a candidate asks for, and the requests that say it.
 *
 * @param once whether it makes a single attempt
 * @param slot what that attempt records, or null
 */
record Application(String election, String id, Options options, boolean once, String slot) {
    long ttl() {
        return Long.parseLong(options.parameters().get("ttl_ms"));
    }

    long patience() {
        return once ? Long.parseLong(options.parameters().get("wait_ms")) : 0;
    }

    /** What a port must list for this; {@code key} is that of a tenure to go on with, or null. */
    List<String> needs(String key) {
        if (key != null) {
            return List.of("resume");
        }
        return slot != null ? List.of("wait_ms", "slot") : once ? List.of("wait_ms") : List.of();
    }

    /** Names only what the port lists: it refuses a parameter that it does not know. */
    Port.Request put(List<?> can, String key, long storeTimeoutMillis) {
        var query = new TreeMap<>(options.parameters());
        query.put("checks", "true");
        if (can.contains("grant")) {
            query.put("grant", "true");
        }
        if (can.contains("timeout_ms")) {
            query.put("timeout_ms", Long.toString(storeTimeoutMillis));
        }
        if (can.contains("result") && once && options.reportsResult()) {
            query.put("run", "true");
        }
        if (can.contains("hang_ms")) {
            query.put("hang_ms", Long.toString(Math.max(ttl(), Long.parseLong(query.get("hang_ms")))));
        } else {
            query.remove("hang_ms");
        }
        if (can.contains("pid") && options.sendsPid() && ThisProcess.STARTED != null && ThisProcess.HOST != null) {
            query.put("pid", Long.toString(ThisProcess.PID));
            query.put("pid_started", ThisProcess.STARTED);
            query.put("pid_host", ThisProcess.HOST);
        }
        if (key != null || !once) {
            query.remove("wait_ms");
        } else if (slot != null) {
            query.put("slot", slot);
        }
        if (key != null) {
            query.put("resume", key);
        } else if (can.contains("resume")) {
            query.put("resumable", "true");
        }
        return new Port.Request("PUT", List.of("elections", election, "candidates", id), query);
    }

    /** With {@code portId}, any other port rejects the request. Older ports have no id. */
    Port.Request check(String portId) {
        Map<String, String> query = portId.isEmpty() ? Map.of() : Map.of("port", portId);
        return new Port.Request("POST", List.of("elections", election, "candidates", id, "check"), query);
    }

    /** A waiting candidate has no token, and a run that is not reported has no result. */
    Port.Request delete(String portId, Long token, RunResult result) {
        var query = new TreeMap<>(check(portId).query());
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
