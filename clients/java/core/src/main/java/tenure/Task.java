package tenure;

/**
 * A {@link Body} with a result.
 *
 * @param <T> the result
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Task<T, E extends Exception> {
    /** Works while {@link Leadership#check()} is true. */
    T run(Leadership leadership) throws E, InterruptedException;
}
