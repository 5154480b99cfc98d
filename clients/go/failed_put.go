package tenure

import (
	"sync"
	"time"
)

// A failedPut tracks whether a PUT that has failed may still hold a campaign's id. While it may, a
// refusal does not show that the lock is busy.
type failedPut struct {
	key       string        // the addresses and the candidate's path
	expiresAt time.Duration // by now()
}

// failedPuts has, by key, those that have failed since a caller of this process last held the lease.
var failedPuts = struct {
	sync.Mutex
	byKey map[string]map[*failedPut]bool
}{byKey: map[string]map[*failedPut]bool{}}

func (f *failedPut) mayHoldID() bool {
	failedPuts.Lock()
	defer failedPuts.Unlock()
	return failedPuts.byKey[f.key][f] && now() < f.expiresAt
}

// onFailure counts from the last failure of any request, because a store may not expire leases while
// it is down.
func (f *failedPut) onFailure(putSent bool, ttl time.Duration) {
	f.expiresAt = now() + 2*ttl
	if !putSent {
		return
	}
	failedPuts.Lock()
	defer failedPuts.Unlock()
	if failedPuts.byKey[f.key] == nil {
		failedPuts.byKey[f.key] = map[*failedPut]bool{}
	}
	failedPuts.byKey[f.key][f] = true
}

// onLease says that this campaign holds the id, so no failed PUT of any caller does.
func (f *failedPut) onLease() {
	failedPuts.Lock()
	defer failedPuts.Unlock()
	delete(failedPuts.byKey, f.key)
}

func (f *failedPut) close() {
	failedPuts.Lock()
	defer failedPuts.Unlock()
	delete(failedPuts.byKey[f.key], f)
	if len(failedPuts.byKey[f.key]) == 0 {
		delete(failedPuts.byKey, f.key)
	}
}
