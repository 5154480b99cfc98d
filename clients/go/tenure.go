// Package tenure elects one of many processes through the HTTP port of a Tenure node or agent.
//
// The package guarantees that the body is told to stop before the lease ends, and that leadership is
// released only after the body has returned.
//
// Each function of this package makes its own [Client]. Share a Client to reuse connections.
package tenure

import (
	"context"
	"errors"
	"iter"
)

// Version is the version of this module.
const Version = "0.2.0"

// A Body is the work that only the leader may do. It calls [Leadership.Check] before each effect,
// and returns soon after ctx is cancelled, with all its goroutines ended. [context.Cause] gives the
// reason: [ErrExpiring], [ErrHandOver], [ErrLost], or the cause of the caller's context.
type Body func(ctx context.Context, l *Leadership) error

// Lead runs body on the calling goroutine whenever this process leads the election.
//
// A body that returns without having been told to stop has finished: Lead releases the leadership
// and returns the body's result. One that was told to stop runs again when this process leads again.
// When ctx ends, Lead waits for the body, releases, and returns the error of ctx, or that of a body
// which failed while it stopped.
//
// Lead records a service, so monitoring reports when it is stopped or its body fails: see [WithoutService].
//
// Lead retries unreachable ports forever. It returns a permanent error, such as a token that no port has
// ever accepted, as a [*Problem].
func Lead(ctx context.Context, election string, body Body, options ...Option) error {
	return withClient(options, func(c *Client) error { return c.Lead(ctx, election, body) })
}

// Try runs body once if this process can lead immediately, and otherwise returns [ErrSkipped].
// The run appears in `tenure jobs` with [WithResult] or [WithExpectEvery], or if the election is a job.
//
// If the body was told to stop, it has not finished, and the error says why. If no port can serve
// the request, the error is not ErrSkipped: it is unknown whether another process does the work.
// If the body outlasted its lock without seeing that, the error matches [ErrLost], and also the body's own.
//
// If ctx ends before the body has begun, Try returns at once, and frees the lock in the background. A
// program that exits right afterwards should use a [Client], whose Close waits for that release.
func Try(ctx context.Context, election string, body Body, options ...Option) error {
	return withClient(options, func(c *Client) error { return c.Try(ctx, election, body) })
}

// Once is like [Try], but also returns [ErrSkipped] if this slot or a later one has been taken.
// Slots are compared byte by byte, so v1.10 after v1.9 is a [*Problem]. The slot is recorded before body
// starts, so body runs at most once for it, among all processes. The run appears in `tenure jobs`.
func Once(ctx context.Context, election, slot string, body Body, options ...Option) error {
	return withClient(options, func(c *Client) error { return c.Once(ctx, election, slot, body) })
}

// Leader returns the current leader, or nil if there is none. It asks each port once, and returns an
// error if none of them knows.
func Leader(ctx context.Context, election string, options ...Option) (holder *Holder, err error) {
	err = withClient(options, func(c *Client) error {
		holder, err = c.Leader(ctx, election)
		return err
	})
	return holder, err
}

// Observe yields the state of an election and then each change, until ctx ends.
//
// When no port responds it yields one "disconnected" event with the view Unknown, and the current
// state after it has reconnected. An error is permanent, and ends the sequence.
func Observe(ctx context.Context, election string, options ...Option) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		err := withClient(options, func(c *Client) error {
			c.Observe(ctx, election)(yield)
			return nil
		})
		if err != nil {
			yield(Event{View: Unknown}, err)
		}
	}
}

func withClient(options []Option, call func(*Client) error) error {
	c, err := NewClient(options...)
	if err != nil {
		return err
	}
	defer c.closeWithoutWaiting()
	return call(c)
}

// Lead is like the function [Lead].
func (c *Client) Lead(ctx context.Context, election string, body Body, options ...Option) error {
	campaign, err := c.newCampaign(election, options)
	if err != nil {
		return err
	}
	defer campaign.close()
	return campaign.lead(ctx, body)
}

// Try is like the function [Try].
func (c *Client) Try(ctx context.Context, election string, body Body, options ...Option) error {
	return c.attempt(ctx, election, "", body, options)
}

// Once is like the function [Once].
func (c *Client) Once(ctx context.Context, election, slot string, body Body, options ...Option) error {
	if slot == "" {
		return errors.New("tenure: the slot is empty: name the tick, for example by its time in UTC")
	}
	return c.attempt(ctx, election, slot, body, options)
}

func (c *Client) attempt(ctx context.Context, election, slot string, body Body, options []Option) error {
	campaign, err := c.newCampaign(election, options)
	if err != nil {
		return err
	}
	defer campaign.close()
	return campaign.attempt(ctx, slot, body)
}
