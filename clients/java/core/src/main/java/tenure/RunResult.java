package tenure;

import java.util.Map;

/**
 * How a single attempt ended, for {@code tenure jobs}.
 *
 * @param error null if it succeeded
 */
record RunResult(String error) {
    private static final int MAX_ERROR_LENGTH = 200;

    static RunResult of(Throwable error) {
        return new RunResult(error == null ? null : error.toString());
    }

    Map<String, String> parameters() {
        return error == null
                ? Map.of("result", "ok")
                : Map.of("result", "failed", "error", error.substring(0, Math.min(error.length(), MAX_ERROR_LENGTH)));
    }
}
