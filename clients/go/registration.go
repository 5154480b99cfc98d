package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// A registration is one PUT request at one port, which lasts as long as its response stream.
type registration struct {
	endpoint
	*stream
	capabilities []string
	portID       string        // empty at the in-memory port
	ttl, hang    time.Duration // as granted by the port
	lease        lease         // from the first line, if the candidate already leads
	sent         time.Duration
	ended        chan struct{} // closed when the stream has ended
}

// A lease is the part of a response that grants time, counted from when the request was sent.
type lease struct {
	Token   uint64
	ValidMS int64 `json:"valid_ms"`
	Resume  string
}

// probe asks the current address what it supports. That is not cached: the port may have been replaced by
// another release. This request also detects a frozen port sooner than the PUT would.
func (c *campaign) probe(ctx context.Context, timeout time.Duration) (*registration, error) {
	port := c.ports.current()
	features, err := port.features(ctx, timeout)
	return &registration{endpoint: port, capabilities: features, ended: make(chan struct{})}, err
}

// register sends the PUT, and reads its first line. The port waits storeTimeout for its store.
func (c *campaign) register(ctx context.Context, reg *registration, params url.Values, storeTimeout, timeout time.Duration) error {
	query, err := c.query(reg, params, storeTimeout)
	if err != nil {
		return err
	}
	var line []byte
	reg.sent = now()
	reg.stream, line, err = reg.openStream(ctx, http.MethodPut, c.path+"?"+query.Encode(), timeout, streamIdleTimeout+c.ttl)
	if err != nil {
		var problem *Problem
		if !errors.As(err, &problem) && !isAccessError(err) || problem != nil && problem.Status >= 500 {
			err = unknownOutcome{err}
		}
		return err
	}
	var first struct {
		lease
		Event, Ends, Port string
		TTL               int64 `json:"ttl_ms"`
		Hang              int64 `json:"hang_ms"`
	}
	if json.Unmarshal(line, &first) != nil || first.Event != "contends" || first.TTL <= 0 {
		reg.close()
		return unknownOutcome{fmt.Errorf("%s is not a Tenure port: unexpected first line", reg.url)}
	}
	c.ports.succeeded()
	reg.portID = first.Port
	reg.ttl = time.Duration(first.TTL) * time.Millisecond
	reg.hang = reg.ttl
	if first.Ends == "process" && first.Hang > 0 {
		reg.hang = time.Duration(first.Hang) * time.Millisecond
	}
	reg.lease = first.lease
	return nil
}

func (r *registration) hasEnded() bool {
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}

// supports is for the features that depend on the port's store.
func (r *registration) supports(name string) bool { return slices.Contains(r.capabilities, name) }

func (c *campaign) reportsRun() bool { return c.single && !c.withoutResult }

func (c *campaign) reportsService() bool { return !c.single && !c.withoutService }

// pinned encodes a query so that any port but this registration's rejects the request.
func (r *registration) pinned(query url.Values) string {
	if r.portID != "" {
		query.Set("port", r.portID)
	}
	if len(query) == 0 {
		return ""
	}
	return "?" + query.Encode()
}

// query builds the parameters of a PUT.
func (c *campaign) query(reg *registration, params url.Values, storeTimeout time.Duration) (url.Values, error) {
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
	if pid, started, host, ok := thisProcess(); ok && !c.withoutPID {
		query.Set("pid", pid)
		query.Set("pid_started", started)
		query.Set("pid_host", host)
	}
	query.Set("hang_ms", millis(max(c.hang, c.ttl)))
	// A waiting caller gives up by closing its request, and an unread grant would keep the lock for a lease.
	// A job accepts that: without a grant, one failed check would spend its slot.
	if !c.mayWait() || c.slot != "" || params.Has("resume") {
		query.Set("grant", "true")
	}
	query.Set("timeout_ms", millis(storeTimeout))
	if c.reportsRun() {
		query.Set("run", "true")
	}
	if c.reportsService() {
		query.Set("service", "true")
	}
	if reg.supports("resume") {
		query.Set("resumable", "true")
	} else if params.Has("resume") {
		return nil, fmt.Errorf("%s has a store that cannot resume a tenure", reg.url)
	}
	maps.Copy(query, params)
	if wait := c.waitUntil - now(); c.single && wait > 0 {
		query.Set("wait_ms", millis(wait))
	}
	if c.single {
		c.addJobOptions(query)
		query.Set("skip_if_taken", "true")
		if !c.tickAfter.IsZero() {
			query.Set("slot_since_ms", millis(max(0, time.Since(c.tickAfter))))
		}
	}
	if c.slotSince != "" && c.slotSince < query.Get("slot") {
		query.Set("slot_since", c.slotSince)
	}
	return query, nil
}
