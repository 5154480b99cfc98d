package tenure

import (
	"context"
	"maps"
	"sync"
	"time"
)

// maxReleaseWait is how long a call or [Client.Close] waits for pending releases. Tests raise it.
var maxReleaseWait = time.Second

// A pendingRelease goes on in the background, after its caller has given up.
type pendingRelease struct {
	client *Client
	key    string // the addresses and the candidate's path
}

// pendingReleases is shared by all clients, because each package-level call has its own.
var pendingReleases = struct {
	sync.Mutex
	byDone map[<-chan struct{}]pendingRelease
}{byDone: map[<-chan struct{}]pendingRelease{}}

// addPendingRelease records a release until done is closed.
func (c *campaign) addPendingRelease(done <-chan struct{}) {
	pendingReleases.Lock()
	defer pendingReleases.Unlock()
	pendingReleases.byDone[done] = pendingRelease{c.ports.client, c.failedPut.key}
	go func() {
		<-done
		pendingReleases.Lock()
		defer pendingReleases.Unlock()
		delete(pendingReleases.byDone, done)
	}()
}

// awaitOwnReleases keeps a call from being refused as a duplicate of one that has given up. It leaves half
// of the call's time for the request.
func (c *campaign) awaitOwnReleases(ctx context.Context) {
	timeout := maxReleaseWait
	if c.hasDeadline() {
		timeout = min(timeout, c.untilDeadline()/2)
	}
	awaitReleases(ctx, timeout, func(r pendingRelease) bool { return r.key == c.failedPut.key })
}

// awaitReleases waits for those that are pending now and match.
func awaitReleases(ctx context.Context, timeout time.Duration, matches func(pendingRelease) bool) {
	pendingReleases.Lock()
	pending := maps.Clone(pendingReleases.byDone)
	pendingReleases.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for done, release := range pending {
		if matches(release) {
			select {
			case <-done:
			case <-ctx.Done():
			}
		}
	}
}
