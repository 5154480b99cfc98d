package tenure

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// maxRetryWait is how long a caller waits for the retries of a release or a report.
const maxRetryWait = 5 * time.Second

// Report adds a run that has just ended to a job in `tenure jobs`. It is for the tasks of a leader,
// which run under another election than their own. It returns only errors of its arguments: a report
// that fails is retried for a lease, and then logged.
func (c *Client) Report(ctx context.Context, job string, duration time.Duration, result error, options ...Option) error {
	campaign, err := c.newCampaign(job, options)
	if err != nil {
		return err
	}
	defer campaign.close()
	query := url.Values{"duration_ms": {millis(max(0, duration))}}
	campaign.addResult(query, result)
	campaign.addDeadline(query)
	campaign.deliver(ctx, "record a run", responseTimeout, http.MethodPost, campaign.path+"/runs?"+query.Encode())
	return nil
}

func (c *campaign) addResult(query url.Values, result error) {
	switch {
	case result != nil:
		query.Set("result", "failed")
		query.Set("error", strings.ToValidUTF8(fmt.Sprintf("%.200s", result), "?"))
	case c.unknownResult:
		query.Set("result", "unknown")
	default:
		query.Set("result", "ok")
	}
}

func (c *campaign) addDeadline(query url.Values) {
	if c.expectEvery != nil {
		query.Set("expect_every_ms", millis(*c.expectEvery))
	}
}

func (c *campaign) addJobOptions(query url.Values) {
	c.addDeadline(query)
	query.Set("create_job", strconv.FormatBool(c.withResult || c.slot != "" || c.expectEvery != nil))
}

// hasNothingToRetry reports whether the port has dropped the candidate.
func hasNothingToRetry(err error) bool {
	return hasCode(err, "no_candidate", "token_changed")
}

// deliver sends a request to the ports in turn until one accepts it, for a lease and one round. After
// maxRetryWait it goes on in the background.
func (c *campaign) deliver(ctx context.Context, action string, timeout time.Duration, method, path string) {
	ports := picker{client: c.ports.client, index: c.ports.index}
	giveUp := now() + c.ttl
	done := ports.client.inBackground(func() {
		for {
			var errs []error
			for range ports.client.urls {
				_, err := ports.current().call(ctx, timeout, method, path, new(struct{}))
				if err == nil || hasNothingToRetry(err) {
					return
				}
				errs = append(errs, err)
				ports.advance()
			}
			if now() > giveUp || backoff(ctx) != nil {
				c.log.Warn("tenure: could not "+action, "error", mainCause(errs))
				return
			}
		}
	})
	select {
	case <-done:
	case <-time.After(maxRetryWait):
	}
}
