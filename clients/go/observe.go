package tenure

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"time"
)

// A Holder is the leader of an election as an observer sees it. It does not give the right to act.
type Holder struct {
	ID    string    `json:"id"`
	Value string    `json:"value"`
	Token uint64    `json:"token"`
	Since time.Time `json:"since"`
}

// A View says what is known about an election.
type View string

// The views of an election. Unknown is not Vacant: somebody may lead.
const (
	Led     View = "led"
	Vacant  View = "vacant"
	Unknown View = "unknown"
)

// An Event is a change of an election, with the resulting state.
type Event struct {
	Name   string  `json:"event"` // "now", "elected", "ended", and the others of `tenure watch`
	View   View    `json:"view"`
	Leader *Holder `json:"leader"` // nil unless View is Led
	Reason string  `json:"reason"`
}

// Leader is like the function [Leader].
func (c *Client) Leader(ctx context.Context, election string) (*Holder, error) {
	ports, err := c.newPicker(election, c.config.logger)
	if err != nil {
		return nil, err
	}
	var failures []error
	for range c.urls {
		var state Event
		port := ports.current()
		_, err := port.call(ctx, c.config.ttl, http.MethodGet, electionPath(election), &state)
		switch {
		case hasCode(err, "no_election"), err == nil && state.View == Vacant:
			return nil, nil
		case err == nil && state.View == Led:
			return state.Leader, nil
		case err == nil:
			err = fmt.Errorf("%s cannot reach its store: %s", port.url, state.Reason)
		case ports.isFatal(err):
			return nil, err
		}
		failures = append(failures, err)
		ports.advance()
	}
	return nil, fmt.Errorf("tenure: the leader of %s is unknown: %w", election, errors.Join(failures...))
}

// Observe is like the function [Observe].
func (c *Client) Observe(ctx context.Context, election string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ports, err := c.newPicker(election, c.config.logger)
		if err != nil {
			yield(Event{View: Unknown}, err)
			return
		}
		for connected := true; ; {
			err := watch(ctx, ports, election, func(event Event) bool {
				connected = true
				return yield(event, nil)
			})
			switch {
			case err == nil || ctx.Err() != nil:
				return
			case ports.isFatal(err):
				yield(Event{View: Unknown}, err)
				return
			case connected && !yield(Event{Name: "disconnected", View: Unknown, Reason: err.Error()}, nil):
				return
			case ports.failed(ctx, err) != nil:
				return
			}
			connected = false
		}
	}
}

// watch reads the events of one connection. It returns nil when yield returns false.
func watch(ctx context.Context, ports *picker, election string, yield func(Event) bool) error {
	stream, line, err := ports.current().openStream(ctx, http.MethodGet, electionPath(election)+"/events", responseTimeout, streamIdleTimeout)
	if err != nil {
		return err
	}
	defer stream.close()
	defer context.AfterFunc(ctx, stream.close)()
	ports.succeeded()
	for ; err == nil; line, err = stream.next() {
		var event Event
		data, isData := bytes.CutPrefix(line, []byte("data:"))
		if !isData || json.Unmarshal(data, &event) != nil || event.View == "" {
			continue
		}
		if event.View != Led {
			event.Leader = nil
		}
		if !yield(event) {
			return nil
		}
	}
	return err
}
