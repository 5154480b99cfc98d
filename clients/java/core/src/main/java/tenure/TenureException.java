package tenure;

/** A port has refused, none answers, or a setting cannot work. The message says what happened, why, and what to do. */
public final class TenureException extends RuntimeException {
    static final String UNREACHABLE = "unreachable";
    private static final long serialVersionUID = 1;

    private final String code;
    private final int status;
    private final boolean retryable;

    private TenureException(String code, String message, int status, boolean retryable) {
        super(message);
        this.code = code;
        this.status = status;
        this.retryable = retryable;
    }

    /** What another try will not mend. */
    static TenureException lasting(String code, String message) {
        return new TenureException(code, message, 0, false);
    }

    /** What another try may mend. */
    static TenureException passing(String code, String message) {
        return new TenureException(code, message, 0, true);
    }

    static TenureException unreachable(Port port, String why) {
        return passing(UNREACHABLE, port + ": " + why);
    }

    /** An answer other than 200, also from something on the way, which has words of its own. */
    static TenureException refusal(Port port, int status, Json problem) {
        boolean passes = status >= 500 || status == 408 || status == 429 || problem.flag("retryable");
        if (problem.text("code").isEmpty()) {
            String message = port + " answers " + status + ", and not as Tenure does. See what stands at that address";
            return new TenureException("other", message, status, passes);
        }
        String words = problem.text("title") + ": " + problem.text("detail") + ". " + problem.text("next");
        return new TenureException(problem.text("code"), port + ": " + words, status, passes);
    }

    /** A stable word for the cause, such as {@code unauthorized} or {@code unreachable}. */
    public String code() {
        return code;
    }

    boolean is(String word) {
        return code.equals(word);
    }

    /** The status of the answer; 0 if there was none. */
    int status() {
        return status;
    }

    boolean retryable() {
        return retryable;
    }
}
