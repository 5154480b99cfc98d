package tenure;

/** How a campaign ended. */
public enum Outcome {
    /** The body returned without having been told to stop. */
    FINISHED,
    /** The body did not run: another candidate leads, or the slot is taken. */
    SKIPPED,
    /** The campaign was closed, or the body of a single attempt was told to stop. The work may be unfinished. */
    STOPPED
}
