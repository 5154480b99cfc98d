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
    void suspendExpiresTheLease() {
        assertTrue(new Leadership(1, far, 0).check());
        assertFalse(new Leadership(1, new Deadline(far.monotonicNanos(), far.wallMillis() - 2 * HOUR), 0).check());
    }

    @Test
    void wallClockThatWasSetBackGivesNoTime() {
        assertFalse(new Leadership(1, new Deadline(Deadline.past().monotonicNanos(), far.wallMillis()), 0).check());
    }

    @Test
    void stopTimeIsLeftForCleaningUp() {
        var leadership = new Leadership(1, far, HOUR);
        assertFalse(leadership.check());
        assertTrue(leadership.remaining().toMinutes() > 50);
    }

    @Test
    void lateRenewalDoesNotReviveLeadership() {
        var leadership = new Leadership(1, Deadline.past(), 0);
        leadership.setDeadline(far);
        assertFalse(leadership.check());
        assertEquals(Duration.ZERO, leadership.remaining());
    }

    @Test
    void bodyThatReturnsLateHasNotFinished() {
        var leadership = new Leadership(1, far, 0);
        assertTrue(leadership.enter());
        leadership.setDeadline(Deadline.past());
        assertFalse(leadership.leave());
    }

    @Test
    void bodyIsInterruptedOnce() {
        var leadership = new Leadership(1, far, 0);
        leadership.enter();
        leadership.setDeadline(Deadline.past());
        assertFalse(leadership.check());
        assertTrue(Thread.interrupted());
        leadership.stop();
        assertFalse(Thread.interrupted());
    }
}
