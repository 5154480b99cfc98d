// Package tenure elects one of many processes through the HTTP port of a Tenure node or agent.
//
// One rule holds throughout: the body is told to stop before the lease ends, and leadership is
// released only after the body has returned.
package tenure

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
)

// Version is the version of this module.
const Version = "0.1.0"

// A Body is the work that only the leader may do. It calls [Leadership.Check] before each effect,
// and returns soon after ctx is cancelled, with all its goroutines ended. [context.Cause] says why
// it has to: [ErrExpiring], [ErrHandOver], [ErrLost], or the cause of the caller's context.
type Body func(ctx context.Context, l *Leadership) error

// Lead runs body on the calling goroutine whenever this process leads the election.
//
// A body that returns without having been told to stop has finished: Lead releases the leadership
// and returns the body's result. One that was told to stop runs again when this process leads again.
// When ctx ends, Lead waits for the body, releases, and returns the error of ctx, or that of a body
// which failed while it stopped.
//
// Lead waits for ever for a port that does not answer. A refusal that will not pass, such as a wrong
// token, is returned as a [*Problem].
func Lead(ctx context.Context, election string, body Body, options ...Option) error {
	c, err := newCampaign(election, options)
	if err != nil {
		return err
	}
	defer c.close()
	for {
		link, err := c.contend(ctx, nil)
		if err != nil {
			return err
		}
		if again, err := newContest(c, link).run(ctx, body, true); !again {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
	}
}

// Try runs body once if this process can lead at once, and otherwise returns [ErrSkipped].
//
// If the body was told to stop, it has not finished, and the error says why. If no port answers
// within a lease, the error is not ErrSkipped: nobody knows whether another process does the work.
func Try(ctx context.Context, election string, body Body, options ...Option) error {
	return attempt(ctx, election, url.Values{"wait_ms": {"0"}}, body, options)
}

// Once is like [Try], but also returns [ErrSkipped] if this slot or a later one has been taken.
// Slots are compared byte by byte. The slot is recorded before body starts, so body runs at most
// once for it, among all processes.
func Once(ctx context.Context, election, slot string, body Body, options ...Option) error {
	if slot == "" {
		return errors.New("tenure: the slot is empty: name the tick, for example by its time in UTC")
	}
	return attempt(ctx, election, url.Values{"slot": {slot}}, body, options)
}

func attempt(ctx context.Context, election string, terms url.Values, body Body, options []Option) error {
	c, err := newCampaign(election, options)
	if err != nil {
		return err
	}
	defer c.close()
	link, err := c.contend(ctx, terms)
	if err != nil {
		return err
	}
	_, err = newContest(c, link).run(ctx, body, false)
	return err
}

// A campaign is one call of Lead, Try or Once.
type campaign struct {
	*client
	election string
	path     string
	timer    *killTimer // nil without WithKill
}

func newCampaign(election string, options []Option) (*campaign, error) {
	client, err := newClient(election, options)
	if err != nil {
		return nil, err
	}
	path := electionPath(election) + "/candidates/" + url.PathEscape(client.id)
	c := &campaign{client: client, election: election, path: path}
	if c.kill {
		c.timer, err = newKillTimer()
	}
	return c, err
}

func (c *campaign) close() {
	c.client.close()
	if c.timer != nil {
		c.timer.close()
	}
}

// contend tries the ports in turn until one takes the candidate. With terms it is a single attempt.
func (c *campaign) contend(ctx context.Context, terms url.Values) (*link, error) {
	var unanswered error // of a request that may have taken the turn
	for giveUp := now() + c.ttl; ; {
		link, err := c.open(ctx, terms, firstWord)
		switch {
		case err == nil:
			return link, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case terms != nil && hasCode(err, "not_elected", "slot_taken", "duplicate", "banned"):
			if unanswered != nil {
				return nil, fmt.Errorf("tenure: the turn is taken, perhaps by a request of this process that failed: %w", unanswered)
			}
			return nil, fmt.Errorf("%w: %w", ErrSkipped, err)
		case isFinal(err):
			return nil, err
		case terms != nil && now() > giveUp:
			return nil, fmt.Errorf("tenure: no port has answered for %v, so nobody may be doing the work: %w", c.ttl, err)
		case errors.As(err, new(unknownOutcome)):
			unanswered = err
		}
		if err := c.moveOn(ctx, err); err != nil {
			return nil, err
		}
	}
}

// query has the parameters of a PUT to a port that can do these things.
func (c *campaign) query(can map[string]bool, terms url.Values) (url.Values, error) {
	query := url.Values{"checks": {"true"}, "ttl_ms": {millis(c.ttl)}}
	if c.value != "" {
		query.Set("value", c.value)
	}
	if c.priority != 0 {
		query.Set("priority", strconv.Itoa(int(c.priority)))
	}
	if c.rank != 0 {
		query.Set("rank", strconv.FormatUint(c.rank, 10))
	}
	if pid, started, host, ok := thisProcess(); ok && can["pid"] && !c.withoutPID {
		query.Set("pid", pid)
		query.Set("pid_started", started)
		query.Set("pid_host", host)
	}
	if can["hang_ms"] {
		query.Set("hang_ms", millis(max(c.hang, c.ttl)))
	}
	if can["resume"] {
		query.Set("resumable", "true")
	}
	for name, values := range terms {
		if !can[name] {
			err := fmt.Errorf("tenure: the port does not offer %q: it is of an older release, or its store cannot do that", name)
			if name == "resume" {
				return nil, err // Another port may.
			}
			return nil, final{err}
		}
		query[name] = values
	}
	return query, nil
}
