package tenure;

import java.util.Map;

/**
 * How a single attempt ended, for {@code tenure jobs}, or that a service has finished or failed.
 *
 * @param error null unless it failed
 */
record RunResult(String result, String error) {
    static final RunResult UNKNOWN = new RunResult("unknown", null);
    static final RunResult STOPPED = new RunResult("failed", "it was told to stop");
    static final RunResult NOT_STARTED = new RunResult("failed", "its caller gave up before it began");
    private static final int MAX_ERROR_LENGTH = 200;

    static RunResult of(Throwable error) {
        return error == null ? new RunResult("ok", null) : new RunResult("failed", error.toString());
    }

    Map<String, String> parameters() {
        return error == null
                ? Map.of("result", result)
                : Map.of("result", result, "error", error.substring(0, Math.min(error.length(), MAX_ERROR_LENGTH)));
    }
}
