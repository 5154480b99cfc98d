//go:build !linux

package tenure

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

var clock = struct {
	sync.Mutex
	read    time.Time
	elapsed time.Duration
}{read: time.Now()}

// now keeps counting while the machine is suspended. The monotonic clock may not, so a forward jump
// of the wall clock counts as a suspend. If the clock was only set, a lease ends early, which is safe.
func now() time.Duration {
	clock.Lock()
	defer clock.Unlock()
	t := time.Now()
	step := t.Sub(clock.read)
	if wall := t.Round(0).Sub(clock.read.Round(0)); wall > step+20*time.Millisecond {
		step = wall
	}
	clock.read = t
	clock.elapsed += step
	return clock.elapsed
}

func thisProcess() (pid, started, host string, ok bool) { return "", "", "", false }

type killTimer struct{}

func newKillTimer() (*killTimer, error) {
	return nil, fmt.Errorf("tenure: %w: WithKill needs a timer of Linux; leave it out on this system", errors.ErrUnsupported)
}

func (*killTimer) set(time.Duration) {}
func (*killTimer) close()            {}
