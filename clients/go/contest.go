package tenure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

// A contest is a candidate from its first PUT to its DELETE. It has one tenure at most, which may
// move from link to link. The caller's goroutine runs the body; keep, in keep.go, runs beside it.
type contest struct {
	*campaign
	changed chan struct{} // wakes the caller's goroutine

	mu       sync.Mutex
	link     *link // the latest
	linked   bool
	token    uint64        // 0 until elected
	key      string        // with which the tenure can move
	deadline time.Duration // by now()
	ended    error         // why no body may start any more
	running  *Leadership
	warning  *time.Timer // tells the running body to stop
}

func newContest(c *campaign, link *link) *contest {
	return &contest{campaign: c, link: link, linked: true, changed: make(chan struct{}, 1)}
}

// run returns after the release. It says whether a campaign that repeats goes on.
func (c *contest) run(ctx context.Context, body Body, repeats bool) (again bool, err error) {
	// The lease is kept while the body stops, so this outlives ctx.
	keeping, stopKeeping := context.WithCancel(context.WithoutCancel(ctx))
	kept := make(chan struct{})
	go func() {
		defer close(kept)
		c.keep(keeping)
	}()
	defer func() { // also when the body panics
		c.awaitLink()
		stopKeeping()
		<-kept // so that no key is used after the DELETE
		c.release(context.WithoutCancel(ctx))
	}()

	var impatient <-chan time.Time
	if !repeats {
		impatient = time.After(firstWord + c.ttl)
	}
	for {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		work, l, ended := c.begin(ctx)
		if ended != nil {
			return repeats && !isFinal(ended), ended
		}
		if l == nil {
			select {
			case <-c.changed:
			case <-ctx.Done():
			case <-impatient:
				return false, fmt.Errorf("%w before the body could start: the port has confirmed no lease", ErrLost)
			}
			continue
		}
		told, err := c.work(work, l, body)
		failed := err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, ErrLost) && !errors.Is(err, told)
		switch {
		case told == nil, failed && ctx.Err() != nil:
			return false, err
		case ctx.Err() != nil:
			return false, ctx.Err()
		case !repeats && failed:
			return false, errors.Join(told, err)
		case !repeats:
			return false, told
		case failed:
			c.log.Warn("tenure: the body failed while it stopped", "token", l.Token, "error", err)
		}
	}
}

// stopTime is what a body gets to stop in when its lease is not renewed.
func (c *contest) stopTime() time.Duration { return c.link.ttl / 5 }

// begin gives a leadership if there is time for a body.
func (c *contest) begin(ctx context.Context) (context.Context, *Leadership, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil || c.deadline-now() <= c.stopTime() {
		return nil, nil, c.ended
	}
	work, stop := context.WithCancelCause(ctx)
	c.running = &Leadership{Token: c.token, deadline: c.deadline, stop: stop}
	c.warning = time.AfterFunc(c.deadline-now()-c.stopTime(), func() { stop(ErrExpiring) })
	c.setTimer()
	return work, c.running, nil
}

// work runs the body, and also says why it was told to stop, if it was.
func (c *contest) work(ctx context.Context, l *Leadership, body Body) (told, err error) {
	defer func() {
		l.Remaining() // A body that returns after its deadline has not finished.
		told = context.Cause(ctx)
		l.end(ErrLost)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running = nil
		c.warning.Stop()
		if c.timer != nil {
			c.timer.set(0)
		}
	}()
	return nil, body(ctx, l)
}

// setTimer leaves the process a little time to die in before the deadline.
func (c *contest) setTimer() {
	if c.timer != nil {
		c.timer.set(c.deadline - c.stopTime()/10)
	}
}

// grant takes the answer to a check. One that was long on its way takes nothing back.
func (c *contest) grant(token uint64, deadline time.Duration, key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if token == 0 || token != c.token {
		return
	}
	if key != "" {
		c.key = key
	}
	c.deadline = max(c.deadline, deadline)
	if c.running != nil && c.running.extend(c.deadline) {
		c.warning.Reset(c.deadline - now() - c.stopTime())
		c.setTimer()
	}
	signal(c.changed)
}

// end tells the body to stop. If the tenure is lost, it may not even finish its step.
func (c *contest) end(cause error, lost bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == nil || isFinal(cause) {
		c.ended = cause
	}
	if c.running != nil && lost {
		c.running.end(cause)
	} else if c.running != nil {
		c.running.stop(cause)
	}
	signal(c.changed)
}

// awaitLink gives a tenure that is moving a moment to arrive: only its port can release it.
func (c *contest) awaitLink() {
	for giveUp := time.After(c.brief()); ; {
		c.mu.Lock()
		moving := !c.linked && c.key != "" && (c.ended == nil || c.ended == ErrHandOver)
		c.mu.Unlock()
		if !moving {
			return
		}
		select {
		case <-c.changed:
		case <-giveUp:
			return
		}
	}
}

// release says that no body runs. If that fails, the lease runs out.
func (c *contest) release(ctx context.Context) {
	c.mu.Lock()
	link, linked, token := c.link, c.linked, c.token
	c.mu.Unlock()
	defer link.close()
	path := c.path
	if token != 0 {
		path += fmt.Sprintf("?token=%d", token)
	} else if !linked {
		return
	}
	if err := link.ask(ctx, c.brief(), http.MethodDelete, path, new(struct{})); err != nil {
		c.log.Debug("tenure: the port has not confirmed the release", "error", err)
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
