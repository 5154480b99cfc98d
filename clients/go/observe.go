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

// A Holder is the leader of an election as an observer sees it. That gives nobody the right to act.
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

// An Event is a change of an election, with how the election stands after it.
type Event struct {
	Name   string  `json:"event"` // "now", "elected", "ended", and the others of `tenure watch`
	View   View    `json:"view"`
	Leader *Holder `json:"leader"` // nil unless View is Led
	Reason string  `json:"reason"`
}

// Leader says who leads now, or nil if nobody does. It asks each port once, and returns an error if
// none of them knows.
func Leader(ctx context.Context, election string, options ...Option) (*Holder, error) {
	c, err := newClient(election, options)
	if err != nil {
		return nil, err
	}
	defer c.close()
	var failures []error
	for ; c.turn < len(c.ports); c.turn++ {
		var stands Event
		port := c.port()
		err := port.ask(ctx, c.ttl, http.MethodGet, electionPath(election), &stands)
		switch {
		case hasCode(err, "no_election"), err == nil && stands.View == Vacant:
			return nil, nil
		case err == nil && stands.View == Led:
			return stands.Leader, nil
		case err == nil:
			err = fmt.Errorf("%s has no word from its store: %s", port.url, stands.Reason)
		case isFinal(err):
			return nil, err
		}
		failures = append(failures, err)
	}
	return nil, fmt.Errorf("tenure: who leads %s is unknown: %w", election, errors.Join(failures...))
}

// Observe follows an election until ctx ends, beginning with how it stands.
//
// When no port answers it gives one event "disconnected" with the view Unknown, and later goes on
// with how the election stands then. An error is a refusal that will not pass, and comes last.
func Observe(ctx context.Context, election string, options ...Option) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		c, err := newClient(election, options)
		if err != nil {
			yield(Event{View: Unknown}, err)
			return
		}
		defer c.close()
		for connected := true; ; {
			err := c.events(ctx, election, func(event Event) bool {
				connected = true
				return yield(event, nil)
			})
			switch {
			case err == nil || ctx.Err() != nil:
				return
			case isFinal(err):
				yield(Event{View: Unknown}, err)
				return
			case connected && !yield(Event{Name: "disconnected", View: Unknown, Reason: err.Error()}, nil):
				return
			case c.moveOn(ctx, err) != nil:
				return
			}
			connected = false
		}
	}
}

// events reads one connection. It returns nil when tell has had enough.
func (c *client) events(ctx context.Context, election string, tell func(Event) bool) error {
	port := c.port()
	stream, line, err := port.stream(ctx, http.MethodGet, electionPath(election)+"/events", firstWord, silence)
	if err != nil {
		return err
	}
	defer stream.close()
	defer context.AfterFunc(ctx, stream.close)()
	c.answered(port)
	for ; err == nil; line, err = stream.next() {
		var event Event
		data, isData := bytes.CutPrefix(line, []byte("data:"))
		if !isData || json.Unmarshal(data, &event) != nil || event.View == "" {
			continue
		}
		if event.View != Led {
			event.Leader = nil
		}
		if !tell(event) {
			return nil
		}
	}
	return err
}
