package tenure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure.example/tenure/internal/testnode"
)

func idle(context.Context, *Leadership) error { return nil }

// interceptedNode puts intercept in front of a real node.
func interceptedNode(t *testing.T, intercept func(w http.ResponseWriter, r *http.Request, node http.Handler)) Option {
	node := testnode.StartNode(t).Proxy()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, node) }))
	t.Cleanup(server.Close)
	return WithURLs(server.URL)
}

func TestAddresses(t *testing.T) {
	got, err := parseURLs([]string{"a:1, https://b/c/\t[::1]:2", "HTTP://d:3"})
	if want := []string{"http://a:1", "https://b/c", "http://[::1]:2", "http://d:3"}; !slices.Equal(got, want) {
		t.Error(got, err)
	}
	for text, cause := range map[string]string{
		"https://u:SECRET@h": "password", "u:SEC,RET@h": "password", "tenure://a:1,b:2": "tenure://",
		"redis://h": "tenure agent", "h:1?token=SECRET": "form", "h:SECRET": "form", "http://": "form",
		"postgres://app:SEC,RET@db/app": "postgres:// names a store", "a:1,redis://h": "tenure agent",
	} {
		if _, err := parseURLs([]string{text}); err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "SEC") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestTokenFileEncodings(t *testing.T) {
	s := config{tokenFile: filepath.Join(t.TempDir(), "token")}
	for text, want := range map[string]string{
		"ab": "ab", "\ufeff# c\r\n\r\n ab \r\n": "ab", "\xff\xfea\x00b\x00\n\x00": "ab", "\xfe\xff\x00a\x00b": "ab",
		"": "", "# c": "", "# SECRET\n# SECRET": "", "S\x00E\x00": "",
	} {
		os.WriteFile(s.tokenFile, []byte(text), 0o600)
		if got, err := s.readAccessToken(); got != want || (err == nil) != (want != "") || strings.Contains(fmt.Sprint(err), "SECRET") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	s.tokenFile = "SECRET"
	if _, err := s.readAccessToken(); !errors.Is(err, os.ErrNotExist) || strings.Contains(err.Error(), "SECRET") {
		t.Error(err)
	}
}

func TestLateRenewalDoesNotReviveLeadership(t *testing.T) {
	ctx, stop := context.WithCancelCause(context.Background())
	l := &Leadership{deadline: now() - 1, cancel: stop}
	if l.extend(now()+time.Hour) || l.Check() == nil || context.Cause(ctx) != ErrExpiring {
		t.Error("a renewal after the deadline has revived the leadership")
	}
}

func TestOutageIsLoggedOnceAndTokenIsReloaded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	os.WriteFile(file, []byte("old"), 0o600)
	var requests atomic.Int32
	port := interceptedNode(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		switch n := requests.Add(1); {
		case r.Header.Get("Authorization") == "Bearer new":
			node.ServeHTTP(w, r)
			return
		case r.Header.Get("Authorization") != "Bearer old":
			t.Error("the token was dropped while its file was missing")
		case n == 1:
			os.Remove(file)
		case n == 3:
			os.WriteFile(file, []byte("new"), 0o600)
		}
		w.WriteHeader(http.StatusBadGateway)
	})
	var log bytes.Buffer
	err := Lead(context.Background(), "e", idle, port, WithTokenFile(file), WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	if text := log.String(); err != nil || strings.Count(text, "no port accepts") != 1 || strings.Count(text, "reconnected") != 1 {
		t.Error(err, text)
	}
}

func TestUnavailablePortIsNotASkip(t *testing.T) {
	port := interceptedNode(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(503) })
	if err := Try(context.Background(), "e", idle, port, WithTTL(time.Second)); err == nil || errors.Is(err, ErrSkipped) {
		t.Error(err)
	}
}

// droppingWriter breaks the connection when the node starts to respond.
type droppingWriter struct{ http.ResponseWriter }

func (droppingWriter) WriteHeader(int) { panic(http.ErrAbortHandler) }

func TestSlotWithLostResponseIsNotASkip(t *testing.T) {
	var lost atomic.Bool
	port := interceptedNode(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Method == http.MethodPut && !lost.Swap(true) {
			w = droppingWriter{w}
		}
		node.ServeHTTP(w, r)
	})
	if err := Once(context.Background(), "e", "1", idle, port, WithTTL(testnode.LongTTL)); err == nil || !strings.Contains(err.Error(), "perhaps") {
		t.Error(err)
	}
}

func TestOptionsReachThePort(t *testing.T) {
	queries := make(chan string, 8)
	port := interceptedNode(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Method == http.MethodPut {
			queries <- r.URL.RawQuery
		}
		node.ServeHTTP(w, r)
	})
	err := Lead(context.Background(), "e", idle, port, WithoutPID(), WithPriority(-2), WithRank(3), WithTTL(time.Minute))
	if got := testnode.Next(t, queries); err != nil || got != "checks=true&grant=true&hang_ms=60000&priority=-2&rank=3&resumable=true&service=true&timeout_ms=1500&ttl_ms=60000" {
		t.Error(got, err)
	}
}

func TestTLSToPlainPortIsPermanentError(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), testnode.Timeout)
	defer cancel()
	err := Lead(ctx, "e", idle, WithURLs(strings.Replace(testnode.StartNode(t).URL, "http", "https", 1)))
	if !strings.Contains(fmt.Sprint(err), "does not use TLS") {
		t.Error(err)
	}
}

func TestClientRemembersTheWorkingPortAndReportsResults(t *testing.T) {
	var rejected atomic.Int32
	bad := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		rejected.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer bad.Close()
	node := testnode.StartNode(t)
	client, err := NewClient(WithURLs(bad.URL, node.URL), WithTTL(testnode.LongTTL))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()
	client.Try(ctx, "good", idle, WithResult())
	client.Once(ctx, "bad", "1", func(context.Context, *Leadership) error { return errors.New("no database") })
	client.Try(ctx, "lock", idle, WithoutResult())
	if rejected.Load() != 1 {
		t.Errorf("the unavailable port got %d requests", rejected.Load())
	}
	for election, want := range map[string]string{"good": "succeeded", "bad": "failed", "lock": ""} {
		if got := node.LastResult(t, election); got != want {
			t.Errorf("%s: got %q, want %q", election, got, want)
		}
	}
}

// The stop timer fires, as after a pause of the process, but the lease holds and the body never looks.
func TestBodyThatNeverSawTheStopRunsOnce(t *testing.T) {
	port := WithURLs(testnode.StartNode(t).URL)
	runs := 0
	err := Lead(context.Background(), "e", func(_ context.Context, l *Leadership) error {
		if runs++; runs == 1 {
			l.cancel(ErrExpiring)
		}
		return nil
	}, port, WithTTL(testnode.LongTTL))
	if err != nil || runs != 1 {
		t.Error(runs, err)
	}
}
