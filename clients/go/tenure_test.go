package tenure_test

// What a body can rely on, at a real node and at the double alike. Faults of processes and ports
// are played by clients/cases.

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"tenure.example/tenure"
	"tenure.example/tenure/internal/rig"
	"tenure.example/tenure/tenuretest"
)

type stage struct {
	*testing.T
	ctx                  context.Context
	url                  string
	lose, handOver, stop func()
}

func onBoth(t *testing.T, test func(s stage)) {
	play := func(t *testing.T, s stage) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*rig.Patience)
		defer cancel()
		s.T, s.ctx = t, ctx
		test(s)
	}
	t.Run("double", func(t *testing.T) {
		port := tenuretest.NewPort()
		defer port.Close()
		play(t, stage{url: port.URL, stop: port.Close, lose: func() { port.Lose("a/e") }, handOver: func() { port.HandOver("a/e") }})
	})
	t.Run("node", func(t *testing.T) {
		node := rig.StartNode(t)
		operate := func(operation string) func() {
			return func() {
				rig.Until(t, operation+" is taken", func() bool {
					answer, err := http.Post(node.URL+"/v1/elections/a%2Fe/"+operation, "application/json", strings.NewReader("{}"))
					return err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
				})
			}
		}
		play(t, stage{url: node.URL, stop: func() { node.Process.Kill() }, lose: operate("evict"), handOver: operate("transfer")})
	})
}

func (s stage) as(id string, more ...tenure.Option) []tenure.Option {
	return append([]tenure.Option{tenure.WithURLs(s.url), tenure.WithID(id), tenure.WithTTL(rig.Long)}, more...)
}

// A run is a body that returns when the test gives it a result.
type run struct {
	*tenure.Leadership
	ctx    context.Context
	result chan<- error
}

func (s stage) start(campaign func(tenure.Body) error) (<-chan run, <-chan error) {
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

func (s stage) lead(ctx context.Context, id string, more ...tenure.Option) (<-chan run, <-chan error) {
	return s.start(func(body tenure.Body) error { return tenure.Lead(ctx, "a/e", body, s.as(id, more...)...) })
}

func (s stage) is(got, want error) {
	s.Helper()
	if !errors.Is(got, want) {
		s.Fatalf("got %v, want %v", got, want)
	}
}

func (s stage) told(r run, why error) {
	s.Helper()
	rig.Next(s.T, r.ctx.Done())
	s.is(context.Cause(r.ctx), why)
}

func nothing(context.Context, *tenure.Leadership) error { return nil }

var errBody = errors.New("the body's own")

func TestLeadGivesTheResultAndEndsTheLeadership(t *testing.T) {
	onBoth(t, func(s stage) {
		runs, done := s.lead(s.ctx, "a")
		r := rig.Next(s.T, runs)
		if left := r.Remaining(); left < rig.Long/5 || left > rig.Long {
			s.Fatalf("%v are left of %v", left, rig.Long)
		}
		r.result <- errBody
		s.is(rig.Next(s.T, done), errBody)
		s.is(r.Check(), tenure.ErrLost)
		s.is(tenure.Lead(s.ctx, "a/e", nothing, s.as("b")...), nil)
	})
}

func TestAPanicReachesTheCallerAfterTheRelease(t *testing.T) {
	onBoth(t, func(s stage) {
		defer func() {
			s.is(recover().(error), errBody)
			s.is(tenure.Lead(s.ctx, "a/e", nothing, s.as("b")...), nil)
		}()
		tenure.Lead(s.ctx, "a/e", func(context.Context, *tenure.Leadership) error { panic(errBody) }, s.as("a")...)
	})
}

func TestACancelledBodyLeadsUntilItReturns(t *testing.T) {
	onBoth(t, func(s stage) {
		for result, want := range map[error]error{nil: context.Canceled, errBody: errBody} {
			ctx, cancel := context.WithCancel(s.ctx)
			runs, done := s.lead(ctx, "a")
			r := rig.Next(s.T, runs)
			cancel()
			s.told(r, context.Canceled)
			s.is(tenure.Try(s.ctx, "a/e", nothing, s.as("b")...), tenure.ErrSkipped)
			s.is(r.Check(), nil)
			r.result <- result
			s.is(rig.Next(s.T, done), want)
		}
	})
}

func TestALossFailsTheCheckAndTheBodyRunsAgain(t *testing.T) {
	onBoth(t, func(s stage) {
		runs, _ := s.lead(s.ctx, "a")
		first := rig.Next(s.T, runs)
		s.lose()
		s.told(first, tenure.ErrLost)
		s.is(first.Check(), tenure.ErrLost)
		first.result <- nil
		if second := rig.Next(s.T, runs); second.Token <= first.Token {
			s.Fatalf("token %d follows %d", second.Token, first.Token)
		}
		s.is(first.Check(), tenure.ErrLost)
	})
}

func TestAHandOverLeavesTimeToFinish(t *testing.T) {
	onBoth(t, func(s stage) {
		a, _ := s.lead(s.ctx, "a")
		first := rig.Next(s.T, a)
		b, _ := s.lead(s.ctx, "b")
		s.handOver()
		s.told(first, tenure.ErrHandOver)
		s.is(first.Check(), nil)
		first.result <- nil
		rig.Next(s.T, b).result <- nil
		rig.Next(s.T, a)
	})
}

func TestAnAttemptThatWasToldToStopHasNotFinished(t *testing.T) {
	onBoth(t, func(s stage) {
		runs, done := s.start(func(body tenure.Body) error { return tenure.Try(s.ctx, "a/e", body, s.as("a")...) })
		r := rig.Next(s.T, runs)
		s.lose()
		s.told(r, tenure.ErrLost)
		r.result <- nil
		s.is(rig.Next(s.T, done), tenure.ErrLost)
	})
}

func TestASlotRunsOnceAlsoWhenItFails(t *testing.T) {
	onBoth(t, func(s stage) {
		fail := func(context.Context, *tenure.Leadership) error { return errBody }
		s.is(tenure.Once(s.ctx, "a/e", "2", fail, s.as("a")...), errBody)
		s.is(tenure.Once(s.ctx, "a/e", "2", fail, s.as("a")...), tenure.ErrSkipped)
		s.is(tenure.Once(s.ctx, "a/e", "1", fail, s.as("a")...), tenure.ErrSkipped)
		s.is(tenure.Once(s.ctx, "a/e", "3", nothing, s.as("a")...), nil)
	})
}

func TestObserversTellLedFromVacantFromUnknown(t *testing.T) {
	onBoth(t, func(s stage) {
		events := make(chan tenure.Event, 64)
		go func() {
			for event := range tenure.Observe(s.ctx, "a/e", s.as("o")...) {
				events <- event
			}
		}()
		sees := func(view tenure.View) (*tenure.Holder, error) {
			for event := rig.Next(s.T, events); event.View != view; {
				event = rig.Next(s.T, events)
			}
			return tenure.Leader(s.ctx, "a/e", s.as("o")...)
		}
		if holder, err := sees(tenure.Vacant); holder != nil || err != nil {
			s.Fatal("before any candidate:", holder, err)
		}
		runs, _ := s.lead(s.ctx, "a", tenure.WithValue("10.0.0.1:80 & more"))
		r := rig.Next(s.T, runs)
		if h, err := sees(tenure.Led); err != nil || h.ID != "a" || h.Token != r.Token || h.Value != "10.0.0.1:80 & more" {
			s.Fatal("while a leads:", h, err)
		}
		s.stop()
		if holder, err := sees(tenure.Unknown); err == nil {
			s.Fatal("without a port:", holder)
		}
	})
}

func TestABadNameEndsTheCampaign(t *testing.T) {
	onBoth(t, func(s stage) {
		var problem *tenure.Problem
		if err := tenure.Lead(s.ctx, "no blanks", nothing, s.as("a")...); !errors.As(err, &problem) || problem.Status != 400 {
			s.Fatal(err)
		}
	})
}

func TestARivalKeepsOthersOut(t *testing.T) {
	port := tenuretest.NewPort()
	defer port.Close()
	s := stage{T: t, ctx: context.Background()}
	leave := port.Occupy("e")
	s.is(tenure.Try(s.ctx, "e", nothing, port.Options()...), tenure.ErrSkipped)
	leave()
	s.is(tenure.Try(s.ctx, "e", nothing, port.Options()...), nil)
}
