package tenure;

/**
 * The body of {@link Campaign#tryLead} or {@link Campaign#oncePer} ran to its end after its lock was lost, and did not
 * see that. Another process may have held the lock meanwhile. Its code is {@code lost}.
 */
public final class LockLostException extends TenureException {
    private static final long serialVersionUID = 1;

    LockLostException(String message) {
        super("lost", message, 0, false);
    }
}
