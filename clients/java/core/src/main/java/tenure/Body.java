package tenure;

/**
 * The work of a leader. It runs in a thread of its own, which is interrupted when it must stop.
 *
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Body<E extends Exception> {
    /** Works while {@link Leadership#check()} is true. Nothing that it started may act after it has returned. */
    void run(Leadership leadership) throws E, InterruptedException;
}
