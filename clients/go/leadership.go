package tenure

import (
	"context"
	"sync"
	"time"
)

// A Leadership is the right of one run of a [Body] to act. Any goroutine may use it.
type Leadership struct {
	// Token is higher for every later tenure. Send it with each write, so that the resource can
	// refuse a former leader.
	Token uint64

	mu       sync.Mutex
	deadline time.Duration // by now()
	over     bool
	stop     context.CancelCauseFunc
}

// Check returns nil if this process may act now, and otherwise [ErrLost], from then on for ever.
//
// It reads the clock, so it is right after a freeze too, when the body's context has not been
// cancelled yet. It stays nil while a body that was told to stop still has time to finish.
func (l *Leadership) Check() error {
	if l.Remaining() == 0 {
		return ErrLost
	}
	return nil
}

// Remaining says for how long this process may act if the lease is not renewed.
func (l *Leadership) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.remaining()
}

func (l *Leadership) remaining() time.Duration {
	if left := l.deadline - now(); left > 0 && !l.over {
		return left
	}
	// A body that returns because of this has been told to stop, and has not finished.
	l.over = true
	l.stop(ErrExpiring)
	return 0
}

// extend moves the deadline unless it has passed, and says whether it did.
func (l *Leadership) extend(deadline time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remaining()
	l.deadline = deadline
	return !l.over
}

func (l *Leadership) end(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	l.stop(cause)
}
