package tenure

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
)

func TestLastAddressServesWhileLookupsFailOrHang(t *testing.T) {
	ctx := t.Context()
	var lookups atomic.Int32
	dial := withLastAddress(func(ctx context.Context, _, address string) (net.Conn, error) {
		if address == "port.test:1" && lookups.Add(1) > 1 {
			if lookups.Load() > 2 {
				<-ctx.Done()
			}
			return nil, &net.DNSError{}
		}
		conn, _ := net.Pipe()
		return conn, nil
	})
	for range 3 {
		if _, err := dial(ctx, "tcp", "port.test:1"); err != nil {
			t.Fatal(err)
		}
	}
}
