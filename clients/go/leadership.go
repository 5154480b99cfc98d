package tenure

import (
	"context"
	"sync"
	"time"
)

// A Leadership is the right of one run of a [Body] to act. It is safe for concurrent use.
type Leadership struct {
	// Token is higher for every later tenure. Send it with each write, so that the resource can
	// reject a former leader.
	Token uint64

	mu       sync.Mutex
	deadline time.Duration // by now()
	over     bool
	noticed  bool // the body has seen that it is over
	cancel   context.CancelCauseFunc
}

// Check returns nil if this process may act now. Once it has returned [ErrLost], it always does.
//
// It reads the clock, so it is also right just after a pause, before the body's context is
// cancelled. It returns nil while a body that was told to stop still has time to finish.
func (l *Leadership) Check() error {
	if l.Remaining() == 0 {
		return ErrLost
	}
	return nil
}

// Remaining returns how long this process may act if the lease is not renewed.
func (l *Leadership) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	left := l.remainingLocked()
	l.noticed = l.noticed || left == 0
	return left
}

// remainingInternal is Remaining for callers other than the body.
func (l *Leadership) remainingInternal() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.remainingLocked()
}

func (l *Leadership) remainingLocked() time.Duration {
	if left := l.deadline - now(); left > 0 && !l.over {
		return left
	}
	// A body that returns because of this was told to stop, and has not finished.
	l.over = true
	l.cancel(ErrExpiring)
	return 0
}

func (l *Leadership) checkFailed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.noticed
}

// extend moves the deadline unless it has passed, and reports whether it did.
func (l *Leadership) extend(deadline time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remainingLocked()
	l.deadline = deadline
	return !l.over
}

func (l *Leadership) revoke(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	l.cancel(cause)
}
