package tenure

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	// waitOverrun is how long a call may go on after its wait, to connect and to hear from the store.
	waitOverrun = 900 * time.Millisecond
	// responseMargin lets a port's own error, which names the cause, arrive before the call's deadline.
	responseMargin = 150 * time.Millisecond
)

// waitEndedMessage is also the detail of a port's own error.
const waitEndedMessage = "the wait ended before the store answered"

var errWaitEnded = errors.New("tenure: " + waitEndedMessage)

// mayWait reports whether the port may keep a PUT waiting for another holder.
func (c *campaign) mayWait() bool { return c.single && c.wait > 0 }

// mayHaveWon reports whether a PUT whose response was lost may have won. A port responds with no_quorum
// only if it has taken no slot.
func (c *campaign) mayHaveWon() bool { return c.inDoubt != nil && !hasCode(c.inDoubt, "no_quorum") }

// hasDeadline reports whether the wait limits the whole call. A job whose slot is in doubt goes on, to
// learn what became of it.
func (c *campaign) hasDeadline() bool {
	return c.mayWait() && !c.scheduled && !(c.slot != "" && c.mayHaveWon())
}

func (c *campaign) untilDeadline() time.Duration { return c.waitUntil + waitOverrun - now() }

// withDeadline ends ctx with errWaitEnded at the call's deadline, if it has one.
func (c *campaign) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if !c.hasDeadline() {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, c.untilDeadline(), errWaitEnded)
}

// withLockDeadline is for the PUT and the first check. A job finishes those, or its slot would be spent
// without a run.
func (c *campaign) withLockDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.slot != "" {
		return ctx, func() {}
	}
	return c.withDeadline(ctx)
}

// probeTimeout keeps a frozen port from taking all the time while another address is untried.
func (c *campaign) probeTimeout() time.Duration {
	if c.hasDeadline() && !c.ports.isLastUntried() {
		return min(c.requestTimeout(), c.untilDeadline()/2)
	}
	return c.requestTimeout()
}

// storeTimeout is how long the port may wait for its store.
func (c *campaign) storeTimeout() time.Duration {
	timeout := firstStoreTimeout
	if c.ports.triedAll() {
		timeout = retryStoreTimeout
	}
	if c.hasDeadline() {
		return min(timeout, max(c.untilDeadline()-responseMargin, responseMargin))
	}
	return timeout
}

// isExhausted reports whether a single attempt ends with the failure of its current request.
func (c *campaign) isExhausted() bool {
	if c.hasDeadline() {
		return now() >= c.waitUntil && c.ports.isLastUntried() || c.untilDeadline() <= 0
	}
	giveUp := c.waitUntil + min(c.ttl, retryStoreTimeout)
	return c.single && now() > giveUp && c.ports.isLastUntried() && c.ports.failures+1 >= minTries
}

// nextPort moves on after a failure. The backoff ends with the wait, if that limits the call.
func (c *campaign) nextPort(ctx context.Context, err error) error {
	backoffCtx := ctx
	if c.hasDeadline() {
		var cancel context.CancelFunc
		backoffCtx, cancel = context.WithTimeout(ctx, c.waitUntil-now())
		defer cancel()
	}
	_ = c.ports.failed(backoffCtx, err)
	return ctx.Err()
}

// waitEnded adds the last error of a port, if there was one.
func waitEnded(cause error) error {
	if cause == nil {
		return errWaitEnded
	}
	if strings.Contains(cause.Error(), waitEndedMessage) {
		return cause
	}
	return fmt.Errorf("%w: %w", errWaitEnded, cause)
}
