package tenure

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// keep checks the lease, and moves the tenure when its link fails, until ctx ends or nothing is
// left to keep. When ctx ends it leaves the link open for the release.
func (c *contest) keep(ctx context.Context) {
	for link := c.link; ; {
		why := c.follow(ctx, link)
		if ctx.Err() != nil {
			return
		}
		link.close()
		c.mu.Lock()
		c.linked = false
		key, over := c.key, c.ended != nil && c.ended != ErrHandOver
		c.mu.Unlock()
		if over {
			return
		}
		c.turn++
		if key == "" {
			c.end(fmt.Errorf("%w: %v", ErrLost, why), false)
			return
		}
		if link = c.resume(ctx, key); link == nil {
			return
		}
		c.mu.Lock()
		c.link, c.linked = link, true
		c.mu.Unlock()
		signal(c.changed)
	}
}

func (c *contest) resume(ctx context.Context, key string) *link {
	for {
		link, err := c.open(ctx, url.Values{"resume": {key}}, c.ttl/2)
		switch {
		case err == nil:
			return link
		case hasCode(err, "tenure_over"):
			c.end(fmt.Errorf("%w: it has ended while its port was away", ErrLost), true)
			return nil
		case isFinal(err):
			c.end(err, false)
			return nil
		case c.moveOn(ctx, err) != nil:
			return nil
		}
	}
}

// follow checks through one link, and says why that is of no more use.
func (c *contest) follow(ctx context.Context, link *link) error {
	ctx, broke := context.WithCancelCause(ctx)
	defer broke(nil)
	checkNow := make(chan struct{}, 1)
	go func() { broke(c.listen(link, checkNow)) }()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-checkNow:
		case <-time.After(c.interval(link)):
		}
		if err := c.check(ctx, link); err != nil && ctx.Err() == nil && !c.mustStay(err) {
			return err
		}
	}
}

func (c *contest) interval(link *link) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running != nil {
		// Timers stand still while the machine sleeps, and the deadline does not.
		c.warning.Reset(c.running.Remaining() - c.stopTime())
	}
	switch {
	case c.token == 0:
		return link.hang / 4
	case c.deadline-now() < link.ttl/2:
		return link.ttl / 32
	}
	return link.ttl / 8
}

// mustStay holds for a tenure that cannot move and has time left: its next check may get through.
func (c *contest) mustStay(err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.key == "" && c.deadline > now() && !isFinal(err)
}

// check counts from before the question, so that no delay makes this process believe too long.
func (c *contest) check(ctx context.Context, link *link) error {
	var answer struct {
		Leads  bool
		Token  uint64
		Valid  int64 `json:"valid_ms"`
		Resume string
	}
	asked := now()
	err := link.ask(ctx, link.ttl/4, http.MethodPost, c.path+"/check", &answer)
	if err == nil && answer.Leads {
		c.grant(answer.Token, asked+time.Duration(answer.Valid)*time.Millisecond, answer.Resume)
	}
	return err
}

// listen reads lines until the link ends. A line gives no time: it may have waited in a buffer.
func (c *contest) listen(link *link, checkNow chan<- struct{}) error {
	for {
		text, err := link.next()
		if err != nil {
			return err
		}
		// An unknown event may use the known names for other things, so only syntax counts.
		var line struct {
			Event, Reason, Why string
			Token              uint64
		}
		if json.Unmarshal(text, &line) != nil && len(text) > 0 && !json.Valid(text) {
			return fmt.Errorf("%s has sent a line that is no JSON", link.url)
		}
		switch line.Event {
		case "elected", "renewed":
			if c.elect(line.Token) {
				signal(checkNow)
			}
		case "hand_over":
			c.end(ErrHandOver, false)
		case "lost":
			c.end(fmt.Errorf("%w: %s", ErrLost, line.Reason), true)
		case "refused":
			c.end(fmt.Errorf("%w: %s", ErrLost, line.Why), true)
		case "left":
			return fmt.Errorf("%s has let the candidate go", link.url)
		}
	}
}

// elect takes the token of a line, and says whether a check is due before its time.
func (c *contest) elect(token uint64) bool {
	c.mu.Lock()
	former := c.token
	c.mu.Unlock()
	if former != 0 && former != token {
		// First this, so that the time of the new token does not go to the body of the former.
		c.end(fmt.Errorf("%w: the port names another token", ErrLost), true)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.token = token // also a later one, which the release has to name
	return c.deadline-now() < c.link.ttl/2
}
