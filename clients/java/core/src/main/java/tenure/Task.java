package tenure;

/**
 * A {@link Body} with a result.
 *
 * @param <T> the result
 * @param <E> what it throws besides
 */
@FunctionalInterface
public interface Task<T, E extends Exception> {
    /** Works while {@link Leadership#check()} is true. */
    T run(Leadership leadership) throws E, InterruptedException;
}
