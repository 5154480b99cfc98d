package tenure

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"
)

const maxRetryDelay = 30 * time.Second

// Start runs [Lead] in the background, beside a server that must outlive a failed body. An error or a
// panic is logged, and it contends again after a backoff. It ends when body returns nil by itself.
//
// stop tells body to stop, and waits until leadership is released. Call it before the process exits.
// The error is for invalid options.
func Start(ctx context.Context, election string, body Body, options ...Option) (stop func(), err error) {
	client, err := NewClient(options...)
	if err != nil {
		return nil, err
	}
	campaign, err := client.newCampaign(election, nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer client.closeWithoutWaiting()
		defer campaign.close()
		for delay := time.Second; ctx.Err() == nil; delay = min(2*delay, maxRetryDelay) {
			err := campaign.lead(ctx, recovering(body))
			if err == nil && ctx.Err() == nil && !campaign.withoutService {
				campaign.log.Warn("tenure: the body returned, so this process stops contending")
			}
			if err == nil || err == ctx.Err() {
				return
			}
			campaign.log.Error("tenure: the campaign failed", "error", err, "retry_delay", delay)
			sleep(ctx, delay)
		}
	}()
	return func() { cancel(); <-done }, nil
}

func recovering(body Body) Body {
	return func(ctx context.Context, l *Leadership) (err error) {
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("the body panicked: %v\n%s", cause, debug.Stack())
			}
		}()
		return body(ctx, l)
	}
}
