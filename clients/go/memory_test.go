package tenure_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"tenure.example/tenure"
)

// memoryLog outlives a test, because the warning comes once per process, also with -count.
var memoryLog bytes.Buffer

func TestMemoryAddressElectsInsideTheProcess(t *testing.T) {
	t.Setenv("TENURE_HTTP", " MEM://dev ")
	t.Setenv("TENURE_HTTP_TOKEN_FILE", "/only/in/production")
	ctx, election := context.Background(), fmt.Sprint("a/", time.Now().UnixNano())
	logger := tenure.WithLogger(slog.New(slog.NewTextHandler(&memoryLog, nil)))
	rival, err := tenure.NewClient(logger, tenure.WithURLs("mem://"), tenure.WithID("b"), tenure.WithTTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer rival.Close()
	nothing := func(context.Context, *tenure.Leadership) error { return nil }
	waited := make(chan error, 1)
	err = tenure.Lead(ctx, election, func(context.Context, *tenure.Leadership) error {
		go func() {
			waited <- rival.Once(ctx, election, "1", nothing, tenure.WithWait(time.Hour), tenure.WithID("c"))
		}()
		if err := rival.Try(ctx, election, nothing, tenure.WithWait(100*time.Millisecond)); !errors.Is(err, tenure.ErrSkipped) {
			t.Error("the lock was not held:", err)
		}
		for event, err := range rival.Observe(ctx, election) {
			if err != nil || event.View != tenure.Led {
				t.Error(event, err)
			}
			break
		}
		return rival.Report(ctx, "job", time.Second, nil)
	}, logger, tenure.WithTTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if err := <-waited; err != nil {
		t.Error("the waiter did not get its turn:", err)
	}
	if text := memoryLog.String(); strings.Count(text, "every process leads") != 1 || strings.Contains(text, "could not record") {
		t.Error(text)
	}
}

func TestMemoryIsNoFallback(t *testing.T) {
	for _, urls := range []string{"mem://,127.0.0.1:1", "127.0.0.1:1 mem://"} {
		if _, err := tenure.NewClient(tenure.WithURLs(urls)); !strings.Contains(fmt.Sprint(err), "cannot be combined") {
			t.Error(urls, err)
		}
	}
}
