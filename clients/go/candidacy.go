package tenure

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A candidacy lasts from the first PUT to the DELETE. It has at most one tenure, which may move from
// port to port. The caller's goroutine runs the body, and another one runs renew.
type candidacy struct {
	*campaign
	changed  chan struct{} // wakes the caller's goroutine
	checking chan struct{} // is full while a check is in flight, and from the release on
	hasBegun bool          // a body has been called
	finished bool          // the body has panicked, or returned without having been told to stop

	mu        sync.Mutex
	reg       *registration // the latest
	connected bool
	token     uint64        // 0 until elected
	resumeKey string        // lets the tenure move to another port
	deadline  time.Duration // by now()
	ended     error         // why no body may start any more
	running   *Leadership
	stopTimer *time.Timer // tells the running body to stop
}

func newCandidacy(c *campaign, reg *registration) *candidacy {
	candidacy := &candidacy{campaign: c, changed: make(chan struct{}, 1), checking: make(chan struct{}, 1)}
	candidacy.attach(reg)
	return candidacy
}

// attach switches to a new registration, and applies the lease from its first line.
func (c *candidacy) attach(reg *registration) {
	c.mu.Lock()
	c.reg = reg
	c.connected = true
	c.mu.Unlock()
	if reg.lease.Token != 0 {
		c.setToken(reg.lease.Token)
		c.extend(reg.lease, reg.sent)
	}
	notify(c.changed)
}

// run returns after the release, unless a single attempt gives up before its body has begun. retry says
// whether the tenure has ended with the work still to do, so that contending again may help.
func (c *candidacy) run(ctx context.Context, body Body) (retry bool, err error) {
	release := c.startRenewing(ctx)
	startCtx, cancel := c.withLockDeadline(ctx)
	defer cancel()
	result := errors.New("the body panicked")
	defer func() {
		if !c.single || c.hasBegun {
			release(result)
			return
		}
		done := c.ports.client.inBackground(func() { release(result) })
		select {
		case <-done:
		case <-startCtx.Done():
			c.addPendingRelease(done)
		}
	}()
	retry, result = c.runBodies(ctx, startCtx, body)
	return retry, result
}

// runBodies runs the body, unless startCtx ends first. In Lead, a body that was stopped only because time
// ran short runs again under the same token, once the lease has been renewed.
func (c *candidacy) runBodies(ctx, startCtx context.Context, body Body) (retry bool, err error) {
	for {
		if err := c.awaitLease(startCtx); err != nil {
			if context.Cause(startCtx) == errWaitEnded {
				return false, errWaitEnded
			}
			return ctx.Err() == nil && !isPermanent(err), err
		}
		bodyCtx, l := c.start(ctx)
		if l == nil {
			continue
		}
		c.hasBegun = true
		c.finished = true // Stays set if the body panics, so that the release reports a failure.
		expired, cause, err := c.runBody(bodyCtx, l, body)
		noticed := bodyCtx.noticed.Load() || l.checkFailed()
		isDirect := c.single && !c.scheduled
		// A body that never saw the stop has done all its work. It has finished if the lease held.
		if !noticed && (isDirect && !expired && ctx.Err() == nil || cause == ErrExpiring && c.awaitLease(ctx) == nil) {
			cause = nil
		}
		if expired && !noticed && cause != nil {
			if isDirect {
				return false, c.lostError(l.Token, cause, ctx.Err(), err)
			}
			c.log.Warn("tenure: "+lostMessage, "token", l.Token)
		}
		c.finished = cause == nil
		// An error that only repeats the reason for the stop is no failure.
		failed := err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, ErrLost) && !errors.Is(err, cause)
		switch {
		case cause == nil, failed && ctx.Err() != nil:
			return false, err
		case ctx.Err() != nil:
			return false, ctx.Err()
		case c.single && failed:
			return false, errors.Join(cause, err)
		case c.single:
			return false, cause
		case failed:
			c.log.Warn("tenure: the body failed while it stopped", "token", l.Token, "error", err)
		default:
			c.log.Info("tenure: the body was stopped", "token", l.Token, "cause", cause)
		}
	}
}

const lostMessage = "lock was lost before the work ended; another process may have held it meanwhile"

// lostError matches ErrLost, and each of the others that is not nil.
func (c *candidacy) lostError(token uint64, others ...error) error {
	err := fmt.Errorf("%w: %s (election %s, token %d)", ErrLost, lostMessage, c.lock.election, token)
	for _, other := range others {
		if other != nil && !errors.Is(err, other) {
			err = fmt.Errorf("%w; %w", err, other)
		}
	}
	return err
}

// awaitLease waits until the lease is long enough to start a body.
func (c *candidacy) awaitLease(ctx context.Context) error {
	var timeout <-chan time.Time
	if c.single {
		timeout = time.After(responseTimeout + min(c.ttl, responseTimeout))
	}
	for ctx.Err() == nil {
		c.mu.Lock()
		ended := c.ended
		ready := c.deadline-now() > c.stopTime()
		c.mu.Unlock()
		if ended != nil || ready {
			return ended
		}
		select {
		case <-c.changed:
		case <-ctx.Done():
		case <-timeout:
			return fmt.Errorf("%w: the port did not confirm the lease", ErrLost)
		}
	}
	return ctx.Err()
}

// stopTime is how long a body has to stop when its lease is not renewed.
func (c *candidacy) stopTime() time.Duration { return c.reg.ttl / 5 }

// A bodyContext records whether the body can have seen its cancellation.
type bodyContext struct {
	context.Context
	noticed atomic.Bool
}

func (b *bodyContext) Done() <-chan struct{} {
	b.noticed.Store(true)
	return b.Context.Done()
}

func (b *bodyContext) Err() error {
	err := b.Context.Err()
	if err != nil {
		b.noticed.Store(true)
	}
	return err
}

// Value counts as a look at Err, because context.Cause finds the cause through it.
func (b *bodyContext) Value(key any) any {
	defer b.Err()
	return b.Context.Value(key)
}

// start returns a leadership if there is still time for a body.
func (c *candidacy) start(ctx context.Context) (*bodyContext, *Leadership) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil || c.deadline-now() <= c.stopTime() {
		return nil, nil
	}
	bodyCtx, cancel := context.WithCancelCause(ctx)
	c.running = &Leadership{Token: c.token, deadline: c.deadline, cancel: cancel}
	c.stopTimer = time.AfterFunc(c.deadline-now()-c.stopTime(), func() { cancel(ErrExpiring) })
	c.armKillTimer()
	return &bodyContext{Context: context.WithValue(bodyCtx, c.lock, c.running)}, c.running
}

// runBody also returns whether the body outlasted its lease, and why it was told to stop, if it was.
func (c *candidacy) runBody(ctx *bodyContext, l *Leadership, body Body) (expired bool, cause, err error) {
	defer func() {
		expired = l.remainingInternal() == 0 // Also cancels ctx in that case.
		cause = context.Cause(ctx.Context)
		l.revoke(ErrLost)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running = nil
		c.stopTimer.Stop()
		if c.killTimer != nil {
			c.killTimer.set(0)
		}
	}()
	return false, nil, body(ctx, l)
}

// armKillTimer fires a little early, so that the process is dead by the deadline.
func (c *candidacy) armKillTimer() {
	if c.killTimer != nil {
		c.killTimer.set(c.deadline - c.stopTime()/10)
	}
}

// extend applies the response to a request that was sent at the given time. A late response never
// shortens the lease.
func (c *candidacy) extend(granted lease, sent time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if granted.Token == 0 || granted.Token != c.token {
		return
	}
	if granted.Resume != "" {
		c.resumeKey = granted.Resume
	}
	c.deadline = max(c.deadline, sent+time.Duration(granted.ValidMS)*time.Millisecond)
	if c.deadline > now() {
		c.failedPut.onLease()
	}
	if c.running != nil && c.running.extend(c.deadline) {
		c.stopTimer.Reset(c.deadline - now() - c.stopTime())
		c.armKillTimer()
	}
	notify(c.changed)
}

// end tells the body to stop. If the tenure is lost, Check also fails at once.
func (c *candidacy) end(cause error, lost bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == nil || isPermanent(cause) {
		c.ended = cause
	}
	if c.running != nil && lost {
		c.running.revoke(cause)
	} else if c.running != nil {
		c.running.cancel(cause)
	}
	notify(c.changed)
}

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
