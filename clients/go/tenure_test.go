package tenure_test

// What a body can rely on, with a real node and with the test double. Process and port faults
// are tested in clients/conformance.

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure.example/tenure"
	"tenure.example/tenure/internal/testnode"
	"tenure.example/tenure/tenuretest"
)

type fixture struct {
	*testing.T
	ctx                  context.Context
	url                  string
	lose, handOver, stop func()
}

func onBoth(t *testing.T, test func(s fixture)) {
	runTest := func(t *testing.T, s fixture) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*testnode.Timeout)
		defer cancel()
		s.T, s.ctx = t, ctx
		test(s)
	}
	t.Run("double", func(t *testing.T) {
		port := tenuretest.NewPort()
		defer port.Close()
		runTest(t, fixture{url: port.URL, stop: port.Close, lose: func() { port.Lose("a/e") }, handOver: func() { port.HandOver("a/e") }})
	})
	t.Run("node", func(t *testing.T) {
		node := testnode.StartNode(t)
		operate := func(operation string) func() {
			return func() {
				testnode.Until(t, operation+" is accepted", func() bool {
					response, err := http.Post(node.URL+"/v1/elections/a%2Fe/"+operation, "application/json", strings.NewReader("{}"))
					return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
				})
			}
		}
		runTest(t, fixture{url: node.URL, stop: func() { node.Process.Kill() }, lose: operate("evict"), handOver: operate("transfer")})
	})
}

func (s fixture) as(id string, more ...tenure.Option) []tenure.Option {
	return append([]tenure.Option{tenure.WithURLs(s.url), tenure.WithID(id), tenure.WithTTL(testnode.LongTTL)}, more...)
}

// A run is a body that returns when the test gives it a result.
type run struct {
	*tenure.Leadership
	ctx    context.Context
	result chan<- error
}

func (s fixture) start(campaign func(tenure.Body) error) (<-chan run, <-chan error) {
	runs, done := make(chan run, 8), make(chan error, 1)
	go func() {
		done <- campaign(func(ctx context.Context, l *tenure.Leadership) error {
			result := make(chan error)
			runs <- run{l, ctx, result}
			select {
			case err := <-result:
				return err
			case <-s.ctx.Done():
				return nil
			}
		})
	}()
	return runs, done
}

func (s fixture) lead(ctx context.Context, id string, more ...tenure.Option) (<-chan run, <-chan error) {
	return s.start(func(body tenure.Body) error { return tenure.Lead(ctx, "a/e", body, s.as(id, more...)...) })
}

func (s fixture) is(got, want error) {
	s.Helper()
	if !errors.Is(got, want) {
		s.Fatalf("got %v, want %v", got, want)
	}
}

func (s fixture) cancelledBy(r run, why error) {
	s.Helper()
	testnode.Next(s.T, r.ctx.Done())
	s.is(context.Cause(r.ctx), why)
}

func noop(context.Context, *tenure.Leadership) error { return nil }

var errBody = errors.New("the body failed")

func TestLeadReturnsResultAndReleases(t *testing.T) {
	onBoth(t, func(s fixture) {
		runs, done := s.lead(s.ctx, "a")
		r := testnode.Next(s.T, runs)
		if left := r.Remaining(); left < testnode.LongTTL/5 || left > testnode.LongTTL {
			s.Fatalf("%v are left of %v", left, testnode.LongTTL)
		}
		r.result <- errBody
		s.is(testnode.Next(s.T, done), errBody)
		s.is(r.Check(), tenure.ErrLost)
		s.is(tenure.Lead(s.ctx, "a/e", noop, s.as("b")...), nil)
	})
}

func TestPanicPropagatesAfterRelease(t *testing.T) {
	onBoth(t, func(s fixture) {
		defer func() {
			s.is(recover().(error), errBody)
			s.is(tenure.Lead(s.ctx, "a/e", noop, s.as("b")...), nil)
		}()
		tenure.Lead(s.ctx, "a/e", func(context.Context, *tenure.Leadership) error { panic(errBody) }, s.as("a")...)
	})
}

func TestCancelledBodyLeadsUntilItReturns(t *testing.T) {
	onBoth(t, func(s fixture) {
		for result, want := range map[error]error{nil: context.Canceled, errBody: errBody} {
			ctx, cancel := context.WithCancel(s.ctx)
			runs, done := s.lead(ctx, "a")
			r := testnode.Next(s.T, runs)
			cancel()
			s.cancelledBy(r, context.Canceled)
			s.is(tenure.Try(s.ctx, "a/e", noop, s.as("b")...), tenure.ErrSkipped)
			s.is(r.Check(), nil)
			r.result <- result
			s.is(testnode.Next(s.T, done), want)
		}
	})
}

func TestLossFailsCheckAndRestartsBody(t *testing.T) {
	onBoth(t, func(s fixture) {
		runs, _ := s.lead(s.ctx, "a")
		first := testnode.Next(s.T, runs)
		s.lose()
		s.cancelledBy(first, tenure.ErrLost)
		s.is(first.Check(), tenure.ErrLost)
		first.result <- nil
		if second := testnode.Next(s.T, runs); second.Token <= first.Token {
			s.Fatalf("token %d follows %d", second.Token, first.Token)
		}
		s.is(first.Check(), tenure.ErrLost)
	})
}

func TestHandOverLeavesTimeToFinish(t *testing.T) {
	onBoth(t, func(s fixture) {
		a, _ := s.lead(s.ctx, "a")
		first := testnode.Next(s.T, a)
		b, _ := s.lead(s.ctx, "b")
		s.handOver()
		s.cancelledBy(first, tenure.ErrHandOver)
		s.is(first.Check(), nil)
		first.result <- nil
		testnode.Next(s.T, b).result <- nil
		testnode.Next(s.T, a)
	})
}

func TestStoppedAttemptReturnsCause(t *testing.T) {
	onBoth(t, func(s fixture) {
		runs, done := s.start(func(body tenure.Body) error { return tenure.Try(s.ctx, "a/e", body, s.as("a")...) })
		r := testnode.Next(s.T, runs)
		s.lose()
		s.cancelledBy(r, tenure.ErrLost)
		r.result <- nil
		s.is(testnode.Next(s.T, done), tenure.ErrLost)
	})
}

func TestSlotRunsOnceEvenIfItFails(t *testing.T) {
	onBoth(t, func(s fixture) {
		fail := func(context.Context, *tenure.Leadership) error { return errBody }
		s.is(tenure.Once(s.ctx, "a/e", "2", fail, s.as("a")...), errBody)
		s.is(tenure.Once(s.ctx, "a/e", "2", fail, s.as("a")...), tenure.ErrSkipped)
		s.is(tenure.Once(s.ctx, "a/e", "1", fail, s.as("a")...), tenure.ErrSkipped)
		s.is(tenure.Once(s.ctx, "a/e", "3", noop, s.as("a", tenure.WithSlotSince("2"))...), tenure.ErrSkipped)
		s.is(tenure.Once(s.ctx, "a/e", "3", noop, s.as("a")...), nil)
	})
}

func TestObserverReportsLedVacantAndUnknown(t *testing.T) {
	onBoth(t, func(s fixture) {
		events := make(chan tenure.Event, 64)
		go func() {
			for event := range tenure.Observe(s.ctx, "a/e", s.as("o")...) {
				events <- event
			}
		}()
		awaitView := func(view tenure.View) (*tenure.Holder, error) {
			for event := testnode.Next(s.T, events); event.View != view; {
				event = testnode.Next(s.T, events)
			}
			return tenure.Leader(s.ctx, "a/e", s.as("o")...)
		}
		if holder, err := awaitView(tenure.Vacant); holder != nil || err != nil {
			s.Fatal("before any candidate:", holder, err)
		}
		runs, _ := s.lead(s.ctx, "a", tenure.WithValue("10.0.0.1:80 & more"))
		r := testnode.Next(s.T, runs)
		if h, err := awaitView(tenure.Led); err != nil || h.ID != "a" || h.Token != r.Token || h.Value != "10.0.0.1:80 & more" {
			s.Fatal("while a leads:", h, err)
		}
		s.stop()
		if holder, err := awaitView(tenure.Unknown); err == nil {
			s.Fatal("without a port:", holder)
		}
	})
}

func TestInvalidNameEndsCampaign(t *testing.T) {
	onBoth(t, func(s fixture) {
		var problem *tenure.Problem
		if err := tenure.Lead(s.ctx, "no blanks", noop, s.as("a")...); !errors.As(err, &problem) || problem.Status != 400 {
			s.Fatal(err)
		}
	})
}

func TestOccupyKeepsOthersOut(t *testing.T) {
	port := tenuretest.NewPort()
	defer port.Close()
	s := fixture{T: t, ctx: context.Background()}
	leave := port.Occupy("e")
	s.is(tenure.Try(s.ctx, "e", noop, port.Options()...), tenure.ErrSkipped)
	leave()
	s.is(tenure.Try(s.ctx, "e", noop, port.Options()...), nil)
}

func TestLeadRecordsAService(t *testing.T) {
	node := testnode.StartNode(t)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	lead := func(ctx context.Context, election string, body func() error, options ...tenure.Option) {
		defer func() { recover() }()
		options = append(options, tenure.WithURLs(node.URL), tenure.WithTTL(testnode.LongTTL))
		tenure.Lead(ctx, election, func(context.Context, *tenure.Leadership) error { return body() }, options...)
	}
	expect := func(election string, want testnode.Work) {
		t.Helper()
		if got := node.Work(t, election); got != want {
			t.Fatalf("%s has the work %+v, want %+v", election, got, want)
		}
	}
	fail := func() error { return errors.New("broken") }
	lead(ctx, "off", fail, tenure.WithoutService())
	expect("off", testnode.Work{})
	lead(ctx, "web", fail)
	lead(ctx, "web", fail)
	lead(ctx, "web", func() error { panic("broken") })
	expect("web", testnode.Work{State: "restarting", Restarts: 2, Failing: true})
	lead(ctx, "web", func() error { return nil })
	expect("web", testnode.Work{})
	lead(ctx, "web", func() error { stop(); return nil })
	expect("web", testnode.Work{State: "stopped"})
}

func TestStartOutlivesErrorsAndPanics(t *testing.T) {
	onBoth(t, func(s fixture) {
		var log bytes.Buffer
		var runs atomic.Int32
		var returned atomic.Bool
		stop, err := tenure.Start(s.ctx, "a/e", func(ctx context.Context, _ *tenure.Leadership) error {
			switch runs.Add(1) {
			case 1:
				return errors.New("the query failed")
			case 2:
				panic("no such row")
			}
			<-ctx.Done()
			returned.Store(true)
			return nil
		}, s.as("a", tenure.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))...)
		if err != nil {
			s.Fatal(err)
		}
		testnode.Until(s.T, "the third run", func() bool { return runs.Load() == 3 })
		stop()
		if text := log.String(); !returned.Load() || strings.Count(text, "campaign failed") != 2 || !strings.Contains(text, "no such row") {
			s.Error(returned.Load(), text)
		}
	})
}

// A logMatcher records whether a log line has contained its text.
type logMatcher struct {
	text    string
	matched atomic.Bool
}

func (m *logMatcher) Write(line []byte) (int, error) {
	m.matched.CompareAndSwap(false, strings.Contains(string(line), m.text))
	return len(line), nil
}

func TestStartWarnsWhenItsBodyReturns(t *testing.T) {
	onBoth(t, func(s fixture) {
		log := &logMatcher{text: "this process stops contending"}
		body := func(context.Context, *tenure.Leadership) error { return nil }
		stop, err := tenure.Start(s.ctx, "a/e", body, s.as("a", tenure.WithLogger(slog.New(slog.NewTextHandler(log, nil))))...)
		if err != nil {
			s.Fatal(err)
		}
		defer stop()
		testnode.Until(s.T, "a warning", log.matched.Load)
	})
}

func TestVersionThatSortsTooLowIsAnError(t *testing.T) {
	onBoth(t, func(s fixture) {
		migrate := func(slot string) error {
			return tenure.Once(s.ctx, "a/e", slot, func(context.Context, *tenure.Leadership) error { return nil }, s.as("a")...)
		}
		first, second := migrate("v1.9.0"), migrate("v1.10.0")
		var problem *tenure.Problem
		if first != nil || errors.Is(second, tenure.ErrSkipped) || !errors.As(second, &problem) || problem.Code != "slot_order" {
			s.Error(first, second)
		}
		if err := migrate("v1.9.0"); !errors.Is(err, tenure.ErrSkipped) {
			s.Error(err)
		}
	})
}

func TestNestedWaitIsLogged(t *testing.T) {
	onBoth(t, func(s fixture) {
		log := &logMatcher{text: "waiting for a lock that its caller already holds"}
		try := func(ctx context.Context, election string, wait time.Duration) error {
			logger := tenure.WithLogger(slog.New(slog.NewTextHandler(log, nil)))
			return tenure.Try(ctx, election, noop, s.as("b", logger, tenure.WithWait(wait))...)
		}
		s.is(tenure.Try(s.ctx, "a/e", func(ctx context.Context, _ *tenure.Leadership) error {
			s.is(try(ctx, "other", time.Minute), nil)
			s.is(try(ctx, "a/e", 0), tenure.ErrSkipped)
			s.is(try(s.ctx, "a/e", 50*time.Millisecond), tenure.ErrSkipped)
			if log.matched.Load() {
				s.Error("a call that does not wait for its caller was logged")
			}
			return try(ctx, "a/e", 50*time.Millisecond)
		}, s.as("a")...), tenure.ErrSkipped)
		if !log.matched.Load() {
			s.Error("the nested call was not logged")
		}
	})
}
