package tenure

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// slowLookup is how long a dial by name may take before the last address is tried too.
const slowLookup = 250 * time.Millisecond

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// withLastAddress also dials the address at which a name was last reached, while its lookup is slow
// or fails. The first connection wins.
func withLastAddress(dial dialFunc) dialFunc {
	var lastAddresses sync.Map
	return func(ctx context.Context, network, name string) (net.Conn, error) {
		conns, errs, done := make(chan net.Conn), make(chan error, 2), make(chan struct{})
		defer close(done)
		attempt := func(address string) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				errs <- err
				return
			}
			if address == name {
				lastAddresses.Store(name, conn.RemoteAddr().String())
			}
			select {
			case conns <- conn:
			case <-done:
				_ = conn.Close()
			}
		}
		var fallback <-chan time.Time
		last, isKnown := lastAddresses.Load(name)
		if isKnown && last != name {
			fallback = time.After(slowLookup)
		}
		go attempt(name)
		for running := 1; ; {
			select {
			case conn := <-conns:
				return conn, nil
			case <-fallback:
				fallback = nil
				running++
				go attempt(last.(string))
			case err := <-errs:
				if running--; running == 0 && (fallback == nil || !errors.As(err, new(*net.DNSError))) {
					return nil, err
				}
			}
		}
	}
}
