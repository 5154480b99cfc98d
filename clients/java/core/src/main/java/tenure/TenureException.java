package tenure;

import java.util.Set;

/** A port rejected a request, none responds, a setting is invalid, or a lock was lost. The message includes advice. */
public sealed class TenureException extends RuntimeException permits LockLostException {
    static final String UNREACHABLE = "unreachable";
    private static final Set<String> ACCESS_ERRORS =
            Set.of("certificate", "settings", "unauthorized", "other_user", "other_host", "other", "unsupported");
    private static final long serialVersionUID = 1;

    private final String code;
    private final int status;
    private final boolean retryable;
    private String slot = "";

    TenureException(String code, String message, int status, boolean retryable) {
        super(message);
        this.code = code;
        this.status = status;
        this.retryable = retryable;
    }

    /** An error that a retry cannot fix. */
    static TenureException permanent(String code, String message) {
        return new TenureException(code, message, 0, false);
    }

    /** An error that a retry may fix. */
    static TenureException transientError(String code, String message) {
        return new TenureException(code, message, 0, true);
    }

    static TenureException unreachable(Port port, String why) {
        return transientError(UNREACHABLE, port + ": " + why);
    }

    static TenureException tooOld(Port port, String version) {
        String message = "the agent or node at " + port + " is too old: it runs Tenure " + version
                + ", which lacks features that this client library needs;"
                + " upgrade Tenure there, or use the client library of that version";
        return new TenureException("unsupported", message, 200, false);
    }

    static TenureException noApi(Port port) {
        String message = port + " does not serve Tenure's API: GET /v1 responded with 404;"
                + " check the address and any proxy; if both are right, upgrade Tenure there, which is too old";
        return new TenureException("other", message, 404, false);
    }

    /** A status other than 200, from a port or from a proxy. */
    static TenureException fromResponse(Port port, int status, Json problem) {
        boolean retryable = status >= 500 || status == 408 || status == 429 || problem.flag("retryable");
        if (problem.text("code").isEmpty()) {
            String message = port + " responded with " + status + ", but is not a Tenure port. Check the address";
            return new TenureException("other", message, status, retryable);
        }
        String text = problem.text("title") + ": " + problem.text("detail") + ". " + problem.text("next");
        var error = new TenureException(problem.text("code"), port + ": " + text, status, retryable);
        error.slot = problem.text("slot");
        return error;
    }

    /** Whether the port has recorded a slot, and a different one. */
    boolean namesOtherSlot(String wanted) {
        return !slot.isEmpty() && !slot.equals(wanted);
    }

    /** A stable code for the cause, such as {@code unauthorized} or {@code unreachable}. */
    public String code() {
        return code;
    }

    boolean is(String expected) {
        return code.equals(expected);
    }

    boolean rejectsId() {
        return is("duplicate") || is("banned");
    }

    /** The HTTP status; 0 if there was none. */
    int status() {
        return status;
    }

    /** Whether a Tenure port has sent it. */
    boolean isResponse() {
        return status > 0 && !is("other");
    }

    /** Whether one port's certificate, token, address or version is at fault, so that another may work. */
    boolean isAccessError() {
        return !retryable && ACCESS_ERRORS.contains(code);
    }

    boolean retryable() {
        return retryable;
    }
}
