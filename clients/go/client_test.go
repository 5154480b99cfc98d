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

	"tenure.example/tenure/internal/rig"
)

func idle(context.Context, *Leadership) error { return nil }

// before gives a port that leads to a real node, except for the requests that intercept takes.
func before(t *testing.T, intercept func(w http.ResponseWriter, r *http.Request, node http.Handler)) Option {
	node := rig.StartNode(t).Proxy()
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
	} {
		if _, err := parseURLs([]string{text}); err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "SEC") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestTokenFilesAsPeopleSaveThem(t *testing.T) {
	s := settings{tokenFile: filepath.Join(t.TempDir(), "token")}
	for text, want := range map[string]string{
		"ab": "ab", "\ufeff# c\r\n\r\n ab \r\n": "ab", "\xff\xfea\x00b\x00\n\x00": "ab", "\xfe\xff\x00a\x00b": "ab",
		"": "", "# c": "", "SECRET\nSECRET": "", "S\x00E\x00": "",
	} {
		os.WriteFile(s.tokenFile, []byte(text), 0o600)
		if got, err := s.secret(); got != want || (err == nil) != (want != "") || strings.Contains(fmt.Sprint(err), "SECRET") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	s.tokenFile = "SECRET"
	if _, err := s.secret(); !errors.Is(err, os.ErrNotExist) || strings.Contains(err.Error(), "SECRET") {
		t.Error(err)
	}
}

func TestWhatIsOverStaysOver(t *testing.T) {
	ctx, stop := context.WithCancelCause(context.Background())
	l := &Leadership{deadline: now() - 1, stop: stop}
	if l.extend(now()+time.Hour) || l.Check() == nil || context.Cause(ctx) != ErrExpiring {
		t.Error("a renewal after the deadline has revived the leadership")
	}
}

func TestAnOutageIsLoggedOnceAndTheTokenIsReadAnew(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	os.WriteFile(file, []byte("old"), 0o600)
	var asked atomic.Int32
	port := before(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		switch n := asked.Add(1); {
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
	if text := log.String(); err != nil || strings.Count(text, "no port answers") != 1 || strings.Count(text, "answers again") != 1 {
		t.Error(err, text)
	}
}

func TestSilenceIsNotSkipped(t *testing.T) {
	port := before(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(503) })
	if err := Try(context.Background(), "e", idle, port, WithTTL(time.Second)); err == nil || errors.Is(err, ErrSkipped) {
		t.Error(err)
	}
}

// losesTheAnswer breaks the connection when the node begins to answer.
type losesTheAnswer struct{ http.ResponseWriter }

func (losesTheAnswer) WriteHeader(int) { panic(http.ErrAbortHandler) }

func TestASlotWhoseAnswerWasLostIsNotSkipped(t *testing.T) {
	var lost atomic.Bool
	port := before(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Method == http.MethodPut && !lost.Swap(true) {
			w = losesTheAnswer{w}
		}
		node.ServeHTTP(w, r)
	})
	if err := Once(context.Background(), "e", "1", idle, port, WithTTL(rig.Long)); err == nil || !strings.Contains(err.Error(), "perhaps") {
		t.Error(err)
	}
}

func TestOptionsReachThePort(t *testing.T) {
	queries := make(chan string, 8)
	port := before(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Method == http.MethodPut {
			queries <- r.URL.RawQuery
		}
		node.ServeHTTP(w, r)
	})
	err := Lead(context.Background(), "e", idle, port, WithoutPID(), WithPriority(-2), WithRank(3), WithTTL(time.Minute))
	if got := rig.Next(t, queries); err != nil || got != "checks=true&hang_ms=60000&priority=-2&rank=3&resumable=true&ttl_ms=60000" {
		t.Error(got, err)
	}
}

func TestEncryptionAtAPlainPortIsFinal(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Patience)
	defer cancel()
	err := Lead(ctx, "e", idle, WithURLs(strings.Replace(rig.StartNode(t).URL, "http", "https", 1)))
	if !strings.Contains(fmt.Sprint(err), "does not encrypt") {
		t.Error(err)
	}
}
