package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

var (
	errNotRenewed = errors.New("the port has not renewed the lease for half its length")
	errNoChecks   = fmt.Errorf("%w: ports accepted the tenure for a whole lease, but no check succeeded", ErrLost)
)

// renew checks the lease, and moves the tenure when its port fails, until ctx ends or the tenure is
// over. When ctx ends it leaves the registration open for the release.
func (c *candidacy) renew(ctx context.Context) {
	// These are readings of now(), or 0 if unset.
	var (
		lastMove    time.Duration // when we last left a port because it did not renew the lease
		lastWarning time.Duration // limits the warning to one per lease
		idleSince   time.Duration // since when each failure has found no body and a passed deadline
	)
	for reg := c.reg; ; {
		err := c.checkLoop(ctx, reg, lastMove)
		if ctx.Err() != nil {
			return
		}
		reg.close()
		c.mu.Lock()
		c.connected = false
		key := c.resumeKey
		// A handover does not count: the lease must be kept while the body stops.
		over := c.ended != nil && c.ended != ErrHandOver
		idle := c.running == nil && c.deadline < now()
		c.mu.Unlock()
		if over {
			return
		}
		if err == errNotRenewed {
			lastMove = now()
		}
		if !idle {
			idleSince = 0
		} else if idleSince == 0 {
			idleSince = now()
		} else if now()-idleSince > reg.ttl {
			// Each resume renews the lease, which would keep others out although no body can run.
			c.log.Warn("tenure: releasing leadership: lease checks keep failing", "error", err)
			c.end(fmt.Errorf("%w: %v", errNoChecks, err), true)
			return
		}
		if lastWarning == 0 || now()-lastWarning > reg.ttl {
			lastWarning = now()
			c.log.Warn("tenure: switching ports", "port", reg.url, "error", err)
		}
		c.ports.advance()
		if key == "" {
			c.end(fmt.Errorf("%w: %v", ErrLost, err), false)
			return
		}
		if reg = c.resume(ctx, key); reg == nil {
			return
		}
		c.attach(reg)
	}
}

// resume tries the ports in turn until one takes over the tenure. It returns nil if the tenure or ctx
// has ended. The lease is running out, so each port gets only a fifth of it until all have been tried.
func (c *candidacy) resume(ctx context.Context, key string) *registration {
	for {
		timeout := min(c.ttl/5, firstStoreTimeout)
		if c.ports.triedAll() {
			timeout = min(c.ttl/2, retryStoreTimeout)
		}
		reg, err := c.probe(ctx, c.requestTimeout())
		if err == nil {
			// This request may be closed unread: the release carries the key, and so ends the tenure at any port.
			err = c.register(ctx, reg, url.Values{"resume": {key}}, timeout, timeout+500*time.Millisecond)
		}
		switch {
		case err == nil:
			return reg
		case hasCode(err, "tenure_over"):
			c.end(fmt.Errorf("%w: it ended while no port was reachable", ErrLost), true)
			return nil
		case c.ports.isFatal(err):
			c.end(err, false)
			return nil
		case c.ports.failed(ctx, err) != nil:
			return nil
		}
	}
}

// checkLoop sends checks to one port, and returns why that port should be left.
func (c *candidacy) checkLoop(ctx context.Context, reg *registration, lastMove time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	checkNow := make(chan struct{}, 1)
	go func() {
		defer close(reg.ended)
		cancel(c.readEvents(reg, checkNow))
	}()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-checkNow:
		case <-time.After(c.checkInterval(reg)):
		}
		var response struct {
			lease
			Leads bool
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case c.checking <- struct{}{}:
		}
		sent, err := reg.call(ctx, min(reg.ttl/4, responseTimeout), http.MethodPost, c.path+"/check"+reg.pinned(url.Values{}), &response)
		<-c.checking
		if err == nil && response.Leads {
			c.extend(response.lease, sent)
		}
		c.mu.Lock()
		canMove := c.resumeKey != ""
		left := c.deadline - now()
		isFirst := c.single && c.deadline == 0
		ended := c.ended != nil && c.ended != ErrHandOver
		c.mu.Unlock()
		switch {
		case ctx.Err() != nil: // The select above returns the cause.
		case err == nil:
			// A port that responds but lets half the lease run out has probably lost its quorum. Move
			// while there is time, but only once per lease: the other ports may be no better.
			if canMove && !ended && left < reg.ttl/2 && (lastMove == 0 || now()-lastMove > reg.ttl) {
				return errNotRenewed
			}
		case isFirst && !hasCode(err, "no_candidate") && !isPermanent(err):
			// A single attempt has only this tenure, and perhaps its slot. awaitLease limits these retries.
		case canMove || left <= 0 || c.ports.isFatal(err):
			// The check failed. Without a resume key, leaving this port would end the tenure, so in
			// that case we keep checking until the deadline, unless the error is fatal.
			return err
		}
	}
}

// checkInterval returns the delay before the next check, and corrects the body's stop timer.
//
// A standby checks only so that the port does not consider it hung. A leader checks to extend its
// deadline, and does so more often once less than half the lease is left.
func (c *candidacy) checkInterval(reg *registration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running != nil {
		// Timers stop while the machine is suspended, and the deadline does not.
		c.stopTimer.Reset(c.running.remainingInternal() - c.stopTime())
	}
	switch {
	case c.token == 0:
		return reg.hang / 4
	case c.deadline-now() < reg.ttl/2:
		return reg.ttl / 32
	}
	return reg.ttl / 8
}

// readEvents reads the stream until it ends. An event grants no time: it may have sat in a buffer.
func (c *candidacy) readEvents(reg *registration, checkNow chan<- struct{}) error {
	for {
		text, err := reg.next()
		if err != nil {
			return err
		}
		// An unknown event may use these field names with other types, so only syntax errors count.
		var line struct {
			Event, Reason, Why string
			Token              uint64
		}
		if json.Unmarshal(text, &line) != nil && len(text) > 0 && !json.Valid(text) {
			return fmt.Errorf("%s sent a line that is not JSON", reg.url)
		}
		switch line.Event {
		case "elected", "renewed":
			if c.setToken(line.Token) {
				notify(checkNow)
			}
		case "hand_over":
			c.end(ErrHandOver, false)
		case "lost":
			c.end(fmt.Errorf("%w: %s", ErrLost, line.Reason), true)
		case "refused":
			c.end(fmt.Errorf("%w: %s", ErrLost, line.Why), true)
		case "left":
			return fmt.Errorf("%s dropped the candidate", reg.url)
		}
	}
}

// setToken records the token of an event, and reports whether to check right away.
func (c *candidacy) setToken(token uint64) bool {
	c.mu.Lock()
	previous := c.token
	c.mu.Unlock()
	if previous != 0 && previous != token {
		// End first, so that the new token's lease does not extend the previous token's body.
		c.end(fmt.Errorf("%w: the port reports another token", ErrLost), true)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if previous != token {
		c.resumeKey = ""
	}
	c.token = token // The release must name the latest token.
	notify(c.changed)
	return c.deadline-now() < c.reg.ttl/2
}
