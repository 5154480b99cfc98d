package tenure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure.example/tenure/internal/memory"
	"tenure.example/tenure/internal/testnode"
)

// interceptedMemory puts intercept in front of a port in memory.
func interceptedMemory(t *testing.T, intercept func(w http.ResponseWriter, r *http.Request, port http.Handler)) (*memory.Port, Option) {
	port := memory.NewPort(Version)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, port) }))
	t.Cleanup(server.Close)
	t.Cleanup(port.Close)
	return port, WithURLs(server.URL)
}

// hookedWriter calls before ahead of each write.
type hookedWriter struct {
	http.ResponseWriter
	before func(data []byte)
}

func (w hookedWriter) Write(data []byte) (int, error) {
	w.before(data)
	return w.ResponseWriter.Write(data)
}

func (w hookedWriter) Flush() { w.ResponseWriter.(http.Flusher).Flush() }

func TestCancelledCallerHoldsNothing(t *testing.T) {
	for _, test := range []struct {
		method string
		wait   time.Duration
	}{{"PUT", 0}, {"PUT", time.Hour}, {"POST", time.Hour}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			returned := make(chan struct{})
			port := interceptedNode(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
				if r.Method == test.method {
					w = hookedWriter{w, func([]byte) { cancel(); <-returned }}
				}
				node.ServeHTTP(w, r)
			})
			err := Try(ctx, "e", idle, port, WithTTL(testnode.LongTTL), WithWait(test.wait))
			close(returned)
			if err != context.Canceled {
				t.Error(err)
			}
			if err := Try(t.Context(), "e", idle, port, WithID("next"), WithWait(testnode.Timeout/2)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCancelledCallerRetriesItsRelease(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var deletes atomic.Int32
	_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
		if r.Method == http.MethodPost {
			cancel()
			panic(http.ErrAbortHandler)
		}
		if r.Method == http.MethodDelete && deletes.Add(1) == 1 {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		port.ServeHTTP(w, r)
	})
	if err := Try(ctx, "e", idle, urls, WithTTL(testnode.LongTTL), WithWait(time.Hour), WithoutResult()); err != context.Canceled {
		t.Error(err)
	}
	testnode.Until(t, "a second DELETE", func() bool { return deletes.Load() > 1 })
}

func TestStandbyThatIsElectedAsItStopsReleasesItsToken(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var rivalLeaves func()
	var released atomic.Bool
	port, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
		switch r.Method {
		case http.MethodPost:
			cancel()
		case http.MethodDelete:
			rivalLeaves()
			released.Store(r.URL.Query().Has("token"))
		}
		port.ServeHTTP(w, r)
	})
	rivalLeaves = port.Occupy("e")
	if err := Lead(ctx, "e", idle, urls, WithTTL(8*time.Second)); err != context.Canceled || !released.Load() {
		t.Error(err, released.Load())
	}
}

func TestWaitLimitsTheCall(t *testing.T) {
	for _, frozen := range []string{"GET", "PUT", "POST"} {
		t.Run(frozen, func(t *testing.T) {
			t.Parallel()
			thawed := make(chan struct{})
			defer close(thawed)
			_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
				if r.Method == frozen || r.Method == http.MethodDelete {
					<-thawed
				}
				port.ServeHTTP(w, r)
			})
			err := Try(t.Context(), "e", idle, urls, WithTTL(testnode.LongTTL), WithWait(50*time.Millisecond))
			if fmt.Sprint(err) != "tenure: the wait ended before the store answered" {
				t.Error(err)
			}
		})
	}
}

func TestOutageIsRetriedBeyondTheWaitOnlyForAScheduler(t *testing.T) {
	var requests atomic.Int32
	_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
		if r.Method == http.MethodPut && requests.Add(1)%5 != 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, `{"code":"no_quorum","detail":"Redis is full"}`)
			return
		}
		port.ServeHTTP(w, r)
	})
	err := Try(t.Context(), "e", idle, urls, WithWait(50*time.Millisecond))
	if text := fmt.Sprint(err); !strings.Contains(text, "the wait ended before") || !strings.Contains(text, "Redis is full") {
		t.Error(err)
	}
	if err := Try(t.Context(), "e", idle, urls, WithWait(50*time.Millisecond), WithScheduledRun()); err != nil {
		t.Error(err)
	}
}

func TestJobKeepsItsSlotThroughALateResponseAndAFailedCheck(t *testing.T) {
	var checks atomic.Int32
	_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
		if r.Method == http.MethodPut {
			time.Sleep(1200 * time.Millisecond)
		}
		if r.Method == http.MethodPost && checks.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		port.ServeHTTP(w, r)
	})
	if err := Once(t.Context(), "e", "1", idle, urls, WithWait(50*time.Millisecond)); err != nil {
		t.Error(err)
	}
}

func TestUnnoticedLossIsAnError(t *testing.T) {
	own := errors.New("the query failed")
	for _, result := range []error{nil, own, context.Canceled} {
		var log bytes.Buffer
		_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) { port.ServeHTTP(w, r) })
		err := Try(t.Context(), "e", func(_ context.Context, l *Leadership) error {
			l.revoke(ErrHandOver) // The lease runs out after a handover.
			return result
		}, urls, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		if !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), "lock was lost before the work ended") || result != nil && !errors.Is(err, result) || log.Len() > 0 {
			t.Error(result, err, log.String())
		}
	}
}

func TestUnnoticedStopWithinTheLeaseIsNoError(t *testing.T) {
	port, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) { port.ServeHTTP(w, r) })
	err := Try(t.Context(), "e", func(ctx context.Context, _ *Leadership) error {
		port.HandOver("e")
		testnode.Next(t, ctx.(*bodyContext).Context.Done())
		return nil
	}, urls, WithTTL(testnode.LongTTL))
	if err != nil {
		t.Error(err)
	}
}

func TestJobAsksForAGrantAndClosesItsRequestWhenCancelled(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Hour} {
		ctx, cancel := context.WithCancel(t.Context())
		grants := make(chan string, 1)
		_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
			if r.Method != http.MethodPut {
				port.ServeHTTP(w, r)
				return
			}
			cancel()
			select {
			case <-r.Context().Done():
				grants <- r.URL.Query().Get("grant")
			case <-time.After(responseTimeout):
				grants <- "the request is still open"
			}
		})
		err := Once(ctx, "e", "1", idle, urls, WithWait(wait))
		if grant := testnode.Next(t, grants); err != context.Canceled || grant != "true" {
			t.Errorf("wait %v: error %v, grant %q", wait, err, grant)
		}
		cancel()
	}
}

// cancelWithSlowRelease cancels a call of try whose release then takes a while. It returns whether that has
// reached the port.
func cancelWithSlowRelease(t *testing.T, method string, try func(context.Context, Option) error) (Option, *atomic.Bool) {
	previous := maxReleaseWait
	maxReleaseWait = testnode.Timeout // A busy machine can stall for longer than the default.
	t.Cleanup(func() { maxReleaseWait = previous })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned := make(chan struct{})
	defer close(returned)
	released := new(atomic.Bool)
	_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
		switch r.Method {
		case method:
			w = hookedWriter{w, func([]byte) { cancel(); <-returned }}
		case http.MethodDelete:
			<-returned
			time.Sleep(200 * time.Millisecond)
			released.Store(true)
		}
		port.ServeHTTP(w, r)
	})
	if err := try(ctx, urls); err != context.Canceled {
		t.Fatal(err)
	}
	return urls, released
}

func TestNextCallWaitsForTheBackgroundRelease(t *testing.T) {
	for _, method := range []string{"PUT", "POST"} {
		try := func(ctx context.Context, urls Option) error {
			return Try(ctx, "e", idle, urls, WithTTL(testnode.LongTTL))
		}
		urls, _ := cancelWithSlowRelease(t, method, try)
		if err := try(t.Context(), urls); err != nil {
			t.Error(method, err)
		}
	}
}

func TestCloseWaitsForTheBackgroundRelease(t *testing.T) {
	for _, method := range []string{"PUT", "POST"} {
		var client *Client
		_, released := cancelWithSlowRelease(t, method, func(ctx context.Context, urls Option) error {
			client, _ = NewClient(urls, WithTTL(testnode.LongTTL))
			return client.Try(ctx, "e", idle)
		})
		client.Close()
		if !released.Load() {
			t.Error(method, "Close returned before the release")
		}
	}
}

func TestEndOfTheWaitIsReportedOnce(t *testing.T) {
	const words = "the wait ended before the store answered"
	if err := waitEnded(&Problem{Code: "no_quorum", Detail: words}); strings.Count(err.Error(), words) != 1 {
		t.Error(err)
	}
}

func TestTenureThatEndsBeforeTheBodyIsNotErrLost(t *testing.T) {
	for _, test := range []struct {
		slot string
		wait time.Duration
		runs bool
	}{{"", time.Hour, true}, {"", 0, false}, {"1", time.Hour, false}} {
		var puts atomic.Int32
		stream, disconnect := context.WithCancel(t.Context())
		_, urls := interceptedMemory(t, func(w http.ResponseWriter, r *http.Request, port http.Handler) {
			if r.Method == http.MethodPut && puts.Add(1) == 1 {
				r = r.WithContext(stream)
			}
			if r.Method == http.MethodPost && puts.Load() == 1 {
				disconnect()
				panic(http.ErrAbortHandler)
			}
			port.ServeHTTP(w, r)
		})
		ran := false
		body := func(context.Context, *Leadership) error { ran = true; return nil }
		client, _ := NewClient(urls, WithTTL(testnode.LongTTL), WithWait(test.wait))
		err := client.attempt(t.Context(), "e", test.slot, body, nil)
		if ran != test.runs || (err == nil) != test.runs || errors.Is(err, ErrLost) || errors.Is(err, ErrSkipped) {
			t.Error(test, ran, err)
		}
		disconnect()
		client.Close()
	}
}
