package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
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
	reg, err := c.contend(ctx, params)
	var problem *Problem
	if errors.As(err, &problem) && problem.Slot > slot {
		c.log.Warn("tenure: skipping a slot, because a later one is taken. If a wrong clock or a manual run caused that, run `tenure forget ELECTION` at Tenure's nodes, or rename the task on other stores", "slot", slot, "taken", problem.Slot)
	}
	if err != nil {
		return err
	}
	_, err = newCandidacy(c, reg).run(ctx, body)
	return err
}

// turnPollInterval is the least delay before a caller asks again whether its id is free.
const turnPollInterval = 50 * time.Millisecond

// contend tries the addresses in turn until a port registers the candidate.
//
// A PUT whose response was lost may have won. A later refusal may then be caused by that PUT, and not by
// another process, so nobody would do the work. A single attempt returns an error for it, not ErrSkipped.
func (c *campaign) contend(ctx context.Context, params url.Values) (*registration, error) {
	var inDoubt error // the error of an earlier PUT whose outcome is unknown
	giveUp := max(now(), c.waitUntil) + min(c.ttl, retryStoreTimeout)
	for {
		timeout := firstStoreTimeout
		if c.ports.triedAll() {
			timeout = retryStoreTimeout
		}
		reg, err := c.register(ctx, params, timeout, timeout+responseTimeout+c.wait)
		exhausted := c.single && now() > giveUp && c.ports.failures+1 >= max(len(c.ports.client.urls), minTries)
		mayHoldID := err != nil && c.failedPut.mayHoldID()
		switch {
		case err == nil:
			return reg, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case hasCode(err, "duplicate") && mayHoldID && !exhausted:
			// Probably this attempt's earlier request, which its port is about to withdraw.
		case hasCode(err, "duplicate") && now() < c.waitUntil:
			// Another caller of this process has its turn. The port is fine.
			if err := sleep(ctx, min(turnPollInterval+rand.N(turnPollInterval), c.waitUntil-now())); err != nil {
				return nil, err
			}
			continue
		case c.single && hasCode(err, "not_elected", "slot_taken", "duplicate", "banned"):
			// A port responds with no_quorum only if it has taken no slot.
			mayHaveWon := inDoubt != nil && !hasCode(inDoubt, "no_quorum")
			if mayHaveWon && c.slot != "" {
				return nil, fmt.Errorf("tenure: the slot is already claimed, perhaps by a request of this process that failed: %w", inDoubt)
			}
			if mayHoldID && (mayHaveWon || hasCode(err, "duplicate")) {
				return nil, fmt.Errorf("tenure: the election or the id is in use, perhaps by a request of this process that failed: %w", inDoubt)
			}
			return nil, fmt.Errorf("%w: %w", ErrSkipped, err)
		case c.ports.isFatal(err):
			return nil, err
		case exhausted:
			return nil, fmt.Errorf("tenure: no port can serve the request, so the work may not be running anywhere: %w", c.ports.cause(err))
		case errors.As(err, new(unknownOutcome)) && (inDoubt == nil || hasCode(inDoubt, "no_quorum")):
			inDoubt = err
		}
		if c.single && !hasCode(err, "duplicate") {
			c.failedPut.onFailure(errors.As(err, new(unknownOutcome)), c.ttl)
		}
		if err := c.ports.failed(ctx, err); err != nil {
			return nil, err
		}
	}
}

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

// register sends a PUT to the current address. The port waits storeTimeout for its store.
func (c *campaign) register(ctx context.Context, params url.Values, storeTimeout, timeout time.Duration) (*registration, error) {
	port := c.ports.current()
	// Not cached: the port may have been replaced by another release. This request also detects a
	// frozen port sooner than the PUT would.
	features, err := port.features(ctx, c.requestTimeout())
	if err != nil {
		return nil, err
	}
	reg := &registration{endpoint: port, capabilities: features, ended: make(chan struct{})}
	query, err := c.query(reg, params, storeTimeout)
	if err != nil {
		return nil, err
	}
	var line []byte
	reg.sent = now()
	reg.stream, line, err = reg.openStream(ctx, http.MethodPut, c.path+"?"+query.Encode(), timeout, streamIdleTimeout+c.ttl)
	if err != nil {
		var problem *Problem
		if !errors.As(err, &problem) && !isAccessError(err) || problem != nil && problem.Status >= 500 {
			err = unknownOutcome{err}
		}
		return nil, err
	}
	var first struct {
		lease
		Event, Ends, Port string
		TTL               int64 `json:"ttl_ms"`
		Hang              int64 `json:"hang_ms"`
	}
	if json.Unmarshal(line, &first) != nil || first.Event != "contends" || first.TTL <= 0 {
		reg.close()
		return nil, unknownOutcome{fmt.Errorf("%s is not a Tenure port: unexpected first line", reg.url)}
	}
	c.ports.succeeded()
	reg.portID = first.Port
	reg.ttl = time.Duration(first.TTL) * time.Millisecond
	reg.hang = reg.ttl
	if first.Ends == "process" && first.Hang > 0 {
		reg.hang = time.Duration(first.Hang) * time.Millisecond
	}
	reg.lease = first.lease
	return reg, nil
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
	query.Set("grant", "true")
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
