package tenure

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// maxCheckWait is how long a release waits for a check that is in flight.
const maxCheckWait = 500 * time.Millisecond

// startRenewing keeps the lease until the returned function releases it. That outlives ctx, because the lease
// is renewed while the body stops.
func (c *candidacy) startRenewing(ctx context.Context) (release func(result error)) {
	ctx = context.WithoutCancel(ctx)
	renewCtx, stopRenewing := context.WithCancel(ctx)
	renewDone := make(chan struct{})
	go func() {
		defer close(renewDone)
		c.renew(renewCtx)
	}()
	return func(result error) {
		c.awaitResume()
		// A check that the DELETE overtook could promise time to the next caller with this id.
		select {
		case c.checking <- struct{}{}:
		case <-time.After(maxCheckWait):
		}
		stopRenewing()
		<-renewDone // The resume key must not be used after the DELETE.
		c.release(ctx, result)
	}
}

// awaitToken reports whether the stream names a token soon. No other token may be released: another
// process may have the same id.
func (c *candidacy) awaitToken() bool {
	for timeout := time.After(c.requestTimeout()); !c.hasToken(); {
		select {
		case <-c.changed:
		case <-c.reg.ended:
			return c.hasToken()
		case <-timeout:
			return false
		}
	}
	return true
}

func (c *candidacy) hasToken() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.token != 0
}

// awaitResume gives a tenure that is moving time to arrive: only the port that holds it can release it.
func (c *candidacy) awaitResume() {
	for timeout := time.After(c.requestTimeout()); ; {
		c.mu.Lock()
		moving := !c.connected && c.resumeKey != "" && (c.ended == nil || c.ended == ErrHandOver)
		c.mu.Unlock()
		if !moving {
			return
		}
		select {
		case <-c.changed:
		case <-timeout:
			return
		}
	}
}

// release tells the port that no body runs.
func (c *candidacy) release(ctx context.Context, result error) {
	if c.single {
		c.awaitToken() // It follows the first line at once.
	}
	c.mu.Lock()
	reg, token, key := c.reg, c.token, c.resumeKey
	connected, held := c.connected, c.deadline > now()
	c.mu.Unlock()
	defer reg.close()
	if token == 0 && (!connected || reg.hasEnded()) {
		return // A DELETE without a token could cancel the next caller with this id.
	}
	first, retry := c.releaseQueries(reg, token, key, result)
	_, err := reg.call(ctx, c.requestTimeout(), http.MethodDelete, c.path+reg.pinned(first), new(struct{}))
	if token == 0 && hasCode(err, "token_changed") && c.awaitToken() {
		c.release(ctx, result) // The candidate was elected while the DELETE was in flight.
		return
	}
	mayHaveUnreadPromise := c.single && !c.hasBegun
	needsRetry := token != 0 && (held || mayHaveUnreadPromise || retry.Has("result"))
	canRetry := retry.Has("resume") || !hasNothingToRetry(err)
	if err == nil {
		// The port ends the stream once its store has the release. Until then, a new attempt would fail.
		select {
		case <-reg.ended:
		case <-time.After(c.requestTimeout()):
		}
	} else if needsRetry && canRetry {
		reg.close()
		action := "release"
		if retry.Has("result") {
			action = "record the result and release"
		}
		c.log.Warn("tenure: could not "+action+"; retrying until the lease expires", "token", token, "error", err)
		c.ports.advance()
		c.deliver(ctx, action, c.requestTimeout(), http.MethodDelete, c.path+"?"+retry.Encode())
	}
}

// releaseQueries builds the parameters of the first DELETE, which goes to reg's port, and of its retries.
func (c *candidacy) releaseQueries(reg *registration, token uint64, key string, result error) (first, retry url.Values) {
	first = url.Values{}
	if token != 0 {
		first.Set("token", strconv.FormatUint(token, 10))
		if c.reportsRun() {
			c.addResult(first, result)
		}
	}
	retry = maps.Clone(first)
	if key != "" && reg.supports("release") { // With the key, any port can release.
		retry.Set("resume", key)
		retry.Set("slot", c.slot)
		c.addJobOptions(retry)
	} else if reg.portID != "" {
		retry.Set("port", reg.portID)
	}
	if c.single {
		first = maps.Clone(retry) // The key also makes the port wait for the store to confirm.
	} else if c.finished && c.reportsService() {
		c.addResult(first, result) // Not in a retry: another port would record a job.
	}
	return first, retry
}
