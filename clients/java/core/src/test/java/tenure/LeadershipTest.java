package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import org.junit.jupiter.api.Test;

class LeadershipTest {
    private static final long HOUR = 3_600_000;

    private final Deadline far = Deadline.in(HOUR);

    @Test
    void sleepEndsItAlthoughTheSteadyClockStoodStill() {
        assertTrue(new Leadership(1, far, 0).check());
        assertFalse(new Leadership(1, new Deadline(far.steadyNanos(), far.wallMillis() - 2 * HOUR), 0).check());
    }

    @Test
    void aWallClockThatWasSetBackGivesNoTime() {
        assertFalse(new Leadership(1, new Deadline(Deadline.past().steadyNanos(), far.wallMillis()), 0).check());
    }

    @Test
    void theStopTimeIsLeftForCleaningUp() {
        var leadership = new Leadership(1, far, HOUR);
        assertFalse(leadership.check());
        assertTrue(leadership.remaining().toMinutes() > 50);
    }

    @Test
    void aRenewalAfterTheDeadlineRevivesNothingEvenIfNobodyLooked() {
        var leadership = new Leadership(1, Deadline.past(), 0);
        leadership.lastUntil(far);
        assertFalse(leadership.check());
        assertEquals(Duration.ZERO, leadership.remaining());
    }

    @Test
    void aBodyThatReturnsLateHasNotFinished() {
        var leadership = new Leadership(1, far, 0);
        assertTrue(leadership.enter());
        leadership.lastUntil(Deadline.past());
        assertFalse(leadership.leave());
    }

    @Test
    void aBodyIsInterruptedOnce() {
        var leadership = new Leadership(1, far, 0);
        leadership.enter();
        leadership.lastUntil(Deadline.past());
        assertFalse(leadership.check());
        assertTrue(Thread.interrupted());
        leadership.stop();
        assertFalse(Thread.interrupted());
    }
}
