package tenure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"strings"
	"time"
)

const (
	// How long a port may wait for its store: briefly while other addresses are untried.
	firstStoreTimeout = 1500 * time.Millisecond
	retryStoreTimeout = 5 * time.Second
	// One address may be a load balancer for several ports, so a single attempt tries at least
	// this many times before it gives up.
	minTries = 3
	// maxWait keeps deadlines from overflowing.
	maxWait = 100 * 365 * 24 * time.Hour
)

// A campaign is one call of Lead, Try or Once.
type campaign struct {
	config
	ports     *picker
	log       *slog.Logger
	path      string
	lock      lockKey
	single    bool // Try or Once
	slot      string
	waitUntil time.Duration // by now()
	killTimer *killTimer    // nil without WithKill
	failedPut failedPut
	inDoubt   error // the error of an earlier PUT whose outcome is unknown
}

// A lockKey identifies an election. Under it, a body's context has the body's *Leadership.
type lockKey struct{ urls, election string }

func (c *Client) newCampaign(election string, options []Option) (*campaign, error) {
	config := c.config.with(options)
	if config.id == "" {
		return nil, errors.New("tenure: the id is empty: give a name, or leave WithID out")
	}
	if config.ttl < time.Millisecond {
		return nil, fmt.Errorf("tenure: a lease of %v is too short: give a duration such as 5*time.Second", config.ttl)
	}
	if config.wait < 0 || config.expectEvery != nil && *config.expectEvery < 0 {
		return nil, errors.New("tenure: the duration of WithWait or WithExpectEvery is negative")
	}
	config.wait = min(config.wait, maxWait)
	ports, err := c.newPicker(election, config.logger)
	if err != nil {
		return nil, err
	}
	path := electionPath(election) + "/candidates/" + url.PathEscape(config.id)
	campaign := &campaign{config: config, ports: ports, log: ports.log, path: path}
	campaign.lock = lockKey{strings.Join(c.urls, " "), election}
	campaign.failedPut.key = campaign.lock.urls + path
	if config.kill {
		campaign.killTimer, err = newKillTimer()
	}
	return campaign, err
}

func (c *campaign) close() {
	c.failedPut.close()
	if c.killTimer != nil {
		c.killTimer.close()
	}
}

// requestTimeout bounds a request that the port can answer without its store.
func (c *campaign) requestTimeout() time.Duration {
	return min(max(c.ttl/4, 500*time.Millisecond), 2*time.Second)
}

// warnIfNested logs a call from a body that holds the same election. That is no error: the body may
// return without waiting for the call.
func (c *campaign) warnIfNested(ctx context.Context) {
	if outer, ok := ctx.Value(c.lock).(*Leadership); ok && outer.remainingInternal() > 0 {
		c.log.Warn("tenure: this call is waiting for a lock that its caller already holds; locks are not reentrant")
	}
}

func (c *campaign) lead(ctx context.Context, body Body) error {
	c.warnIfNested(ctx)
	// The first address should be the nearest, where the port can watch this process.
	c.ports.index = 0
	for {
		reg, err := c.contend(ctx, nil)
		if err != nil {
			return err
		}
		retry, err := newCandidacy(c, reg).run(ctx, body)
		if !retry {
			return err
		}
		if errors.Is(err, errNoChecks) {
			sleep(ctx, c.ttl) // Let the lease expire, so that another candidate gets it.
		}
		if err := backoff(ctx); err != nil {
			return err
		}
	}
}

func (c *campaign) attempt(ctx context.Context, slot string, body Body) error {
	c.single = true
	c.slot = slot
	c.waitUntil = now() + c.wait
	if c.wait > 0 {
		c.warnIfNested(ctx)
	}
	params := url.Values{"wait_ms": {"0"}}
	if slot != "" {
		params = url.Values{"slot": {slot}}
	}
	for {
		reg, err := c.contend(ctx, params)
		var problem *Problem
		if errors.As(err, &problem) && problem.Slot > slot {
			c.log.Warn("tenure: skipping a slot, because a later one is taken. If a wrong clock or a manual run caused that, run `tenure forget ELECTION` at Tenure's nodes, or rename the task on other stores", "slot", slot, "taken", problem.Slot)
		}
		if err != nil {
			return err
		}
		retry, err := newCandidacy(c, reg).run(ctx, body)
		if !retry {
			return err
		}
		if err := c.onEndedBeforeBody(ctx, err); err != nil {
			return err
		}
	}
}

// onEndedBeforeBody returns nil if a single attempt should contend again. Its error does not wrap the cause,
// because ErrLost tells the caller that the body has run.
func (c *campaign) onEndedBeforeBody(ctx context.Context, cause error) error {
	err := fmt.Errorf("tenure: the body has not run, and perhaps no other has: %s", strings.TrimPrefix(cause.Error(), "tenure: "))
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case c.slot == "" && now() < c.waitUntil:
		// The release may have failed, so a later refusal may be caused by this tenure.
		c.inDoubt = err
		c.failedPut.onFailure(true, c.ttl)
		return c.awaitNextTurn(ctx)
	case c.slot == "" && c.hasDeadline():
		return waitEnded(err)
	}
	return err
}

// turnPollInterval is the least delay before a caller asks again whether its id is free.
const turnPollInterval = 50 * time.Millisecond

func (c *campaign) awaitNextTurn(ctx context.Context) error {
	return sleep(ctx, min(turnPollInterval+rand.N(turnPollInterval), c.waitUntil-now()))
}

// contend tries the addresses in turn until a port registers the candidate.
//
// A PUT whose response was lost may have won. A later refusal may then be caused by that PUT, and not by
// another process, so nobody would do the work. A single attempt returns an error for it, not ErrSkipped.
func (c *campaign) contend(ctx context.Context, params url.Values) (*registration, error) {
	c.awaitOwnReleases(ctx)
	for {
		reg, err := c.request(ctx, params)
		if err == nil {
			return reg, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		isUnknown := errors.As(err, new(unknownOutcome))
		if isUnknown && !c.mayHaveWon() {
			c.inDoubt = err
		}
		exhausted, mayHoldID := c.isExhausted(), c.failedPut.mayHoldID()
		switch {
		case err == errWaitEnded:
			return nil, waitEnded(mainCause(c.ports.errs))
		case hasCode(err, "duplicate") && mayHoldID && !exhausted:
			// Probably this attempt's earlier request, which its port is about to withdraw.
		case hasCode(err, "duplicate") && mayHoldID && c.hasDeadline():
			return nil, waitEnded(c.inDoubt)
		case hasCode(err, "duplicate") && now() < c.waitUntil:
			// Another caller of this process has its turn. The port is fine.
			if err := c.awaitNextTurn(ctx); err != nil {
				return nil, err
			}
			continue
		case c.single && hasCode(err, "not_elected", "slot_taken", "duplicate", "banned"):
			if c.mayHaveWon() && c.slot != "" {
				return nil, fmt.Errorf("tenure: the slot is already claimed, perhaps by a request of this process that failed: %w; then: %v", c.inDoubt, err)
			}
			if mayHoldID && (c.mayHaveWon() || hasCode(err, "duplicate")) {
				return nil, fmt.Errorf("tenure: the election or the id is in use, perhaps by a request of this process that failed: %w; then: %v", c.inDoubt, err)
			}
			return nil, fmt.Errorf("%w: %w", ErrSkipped, err)
		case c.ports.isFatal(err):
			return nil, err
		case exhausted && c.hasDeadline():
			return nil, waitEnded(c.ports.cause(err))
		case exhausted:
			return nil, fmt.Errorf("tenure: no port can serve the request, so the work may not be running anywhere: %w", c.ports.cause(err))
		}
		if c.single && !hasCode(err, "duplicate") {
			c.failedPut.onFailure(isUnknown, c.ttl)
		}
		if err := c.nextPort(ctx, err); err != nil {
			return nil, err
		}
	}
}

// request tries the current address once. It returns errWaitEnded if the call's deadline has cut it off.
func (c *campaign) request(ctx context.Context, params url.Values) (*registration, error) {
	probeCtx, cancel := c.withDeadline(ctx)
	defer cancel()
	reg, err := c.probe(probeCtx, c.probeTimeout())
	if probeCtx.Err() != nil {
		return nil, context.Cause(probeCtx)
	} else if err != nil {
		return nil, err
	}
	storeTimeout := c.storeTimeout()
	register := func(ctx context.Context) error {
		return c.register(ctx, reg, params, storeTimeout, storeTimeout+responseTimeout+c.wait)
	}
	// A job's request is closed when its caller gives up. Left open, it could take a slot that nobody runs.
	if !c.mayWait() && c.slot == "" {
		return reg, c.registerWithGrant(ctx, reg, register)
	}
	putCtx, cancel := c.withLockDeadline(ctx)
	defer cancel()
	if err = register(putCtx); err != nil && putCtx.Err() != nil {
		return nil, context.Cause(putCtx)
	}
	return reg, err
}

// registerWithGrant never closes the request, because a port keeps an unread grant for a whole lease. If ctx
// ends first, the response is read and released in the background, which then owns the campaign.
func (c *campaign) registerWithGrant(ctx context.Context, reg *registration, register func(context.Context) error) error {
	result := make(chan error)
	done := c.ports.client.inBackground(func() {
		err := register(context.WithoutCancel(ctx))
		select {
		case result <- err:
		case <-ctx.Done():
			if err == nil {
				newCandidacy(c, reg).startRenewing(ctx)(ctx.Err())
			}
		}
	})
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		c.addPendingRelease(done)
		return ctx.Err()
	}
}
