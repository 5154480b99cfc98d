//go:build linux

package tenurecron

// Real gocron in two processes, at a real node.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.example/tenure"
	"tenure.example/tenure/internal/testnode"
	"tenure.example/tenure/tenuretest"
)

const (
	tick  = 100 * time.Millisecond
	short = 4 * time.Second
	name  = "the (only) job"
)

func TestMain(m *testing.M) {
	if kind := os.Getenv("INSTANCE"); kind != "" {
		instance(kind)
		return
	}
	os.Exit(m.Run())
}

func emit(event string, at time.Time) { fmt.Println(event, at.UnixNano()) }

// stamped takes the time before each call, so that a pause after the call is not counted as a fault.
type stamped struct{ *Elector }

func (s stamped) IsLeader(ctx context.Context) error {
	at := time.Now()
	err := s.Elector.IsLeader(ctx)
	if err == nil {
		emit("may", at)
	}
	return err
}

// instance is an application with one job.
func instance(kind string) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ttl, _ := time.ParseDuration(os.Getenv("TTL"))
	skew, _ := time.ParseDuration(os.Getenv("SKEW"))
	options := []tenure.Option{tenure.WithTTL(ttl), tenure.WithHang(ttl)}
	endless := func(ctx context.Context, _ *tenure.Leadership) error {
		emit("begin", time.Now())
		<-ctx.Done()
		time.Sleep(2 * tick) // It is slow to stop.
		emit("end", time.Now())
		return nil
	}
	var elector Elector
	guard, every := gocron.WithDistributedElector(stamped{&elector}), tick
	task, limits := gocron.NewTask(func() {}), []gocron.JobOption{gocron.WithName(name)}
	switch kind {
	case "elector, endless":
		task, limits = elector.Task(endless), append(limits, gocron.WithSingletonMode(gocron.LimitModeReschedule))
	case "locker, endless":
		locker := NewLocker("jobs", tick, options...)
		guard, task = gocron.WithDistributedLocker(locker), locker.Task(name, endless)
	case "locker":
		every = time.Second
		guard = gocron.WithDistributedLocker(announcing{NewLocker("jobs", every, options...)})
		first := time.Now().Truncate(every).Add(2*every + skew)
		limits = append(limits, gocron.WithStartAt(gocron.WithStartDateTime(first)))
	}
	scheduler, err := gocron.NewScheduler(guard)
	if err == nil {
		_, err = scheduler.NewJob(gocron.DurationJob(every), task, limits...)
	}
	if err != nil {
		panic(err)
	}
	scheduler.Start()
	defer scheduler.Shutdown()
	emit("started", time.Now())
	if strings.HasPrefix(kind, "elector") {
		fmt.Println(elector.Lead(ctx, "scheduler", options...))
	}
	<-ctx.Done()
}

// announcing prints the second for which it has got a lock, unless it cannot tell which that was.
type announcing struct{ *Locker }

func (a announcing) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	before := slot(periodOf(time.Now(), time.Second))
	lock, err := a.Locker.Lock(ctx, job)
	if at, _ := time.Parse(time.RFC3339, before); err == nil && before == slot(periodOf(time.Now(), time.Second)) {
		emit("ran", at)
	} else if errors.Is(err, tenure.ErrSkipped) {
		emit("skipped", at)
	}
	return lock, err
}

type app struct {
	*testnode.Child
	t *testing.T
}

func start(t *testing.T, kind, url string, ttl time.Duration, env ...string) app {
	a := app{testnode.Start(t, append(env, "INSTANCE="+kind, "TENURE_HTTP="+url, "TTL="+ttl.String()), os.Args[0]), t}
	a.await("started", 1)
	return a
}

func (a app) times(event string) (times []int64) {
	lines := strings.Split(a.Output(), "\n")
	for _, line := range lines[:len(lines)-1] {
		var at int64
		if _, err := fmt.Sscanf(line, event+" %d", &at); err == nil {
			times = append(times, at)
		}
	}
	return times
}

// await waits for the nth such line, and returns its time.
func (a app) await(event string, n int) int64 {
	a.t.Helper()
	testnode.Until(a.t, "an instance prints "+event, func() bool { return len(a.times(event)) >= n })
	return a.times(event)[n-1]
}

func (a app) signal(s syscall.Signal) { a.Process.Signal(s) }

func TestResumedElectorStartsNoJob(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	leader := start(t, "elector", node.URL, short)
	leader.await("may", 1)
	rival := start(t, "elector", node.URL, short)
	for range 3 {
		seen := len(rival.times("may"))
		leader.signal(syscall.SIGSTOP)
		since := rival.await("may", seen+1)
		leader.signal(syscall.SIGCONT)
		rival.await("may", seen+10)
		if last := slices.Max(leader.times("may")); last > since {
			t.Fatalf("a job could start %v after the next one led", time.Duration(last-since))
		}
		leader, rival = rival, leader
	}
}

func TestJobEndsBeforeSuccessorStarts(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"elector, endless", "locker, endless"} {
		t.Run(kind+", SIGTERM", func(t *testing.T) {
			t.Parallel()
			node := testnode.StartNode(t)
			a := start(t, kind, node.URL, testnode.LongTTL)
			a.await("begin", 1)
			b := start(t, kind, node.URL, testnode.LongTTL)
			a.signal(syscall.SIGTERM)
			if b.await("begin", 1) < a.await("end", 1) {
				t.Error("both have run the job")
			}
		})
		t.Run(kind+", its node is stopped", func(t *testing.T) {
			t.Parallel()
			node := testnode.StartNode(t)
			relay := node.StartRelay(t)
			a := start(t, kind, relay.URL, 2*short)
			a.await("begin", 1)
			b := start(t, kind, node.URL, 2*short)
			relay.Process.Signal(syscall.SIGSTOP)
			if b.await("begin", 1) < a.await("end", 1) {
				t.Error("both have run the job")
			}
		})
	}
}

func TestTickRunsOnceDespiteSkewAndPause(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	early := start(t, "locker", node.URL, short)
	late := start(t, "locker", node.URL, short, "SKEW=300ms")
	late.await("skipped", 2)
	early.signal(syscall.SIGSTOP)
	late.await("ran", len(late.times("ran"))+2)
	early.signal(syscall.SIGCONT)
	early.await("ran", len(early.times("ran"))+2)
	ticks := slices.Sorted(slices.Values(append(early.times("ran"), late.times("ran")...)))
	if len(slices.Compact(slices.Clone(ticks))) != len(ticks) {
		t.Errorf("a tick has run twice: %v", ticks)
	}
}

func TestLockWithoutPeriodOnlyExcludes(t *testing.T) {
	port, ctx := tenuretest.NewPort(), context.Background()
	defer port.Close()
	a, b := NewLocker("jobs", 0, port.Options()...), NewLocker("jobs", 0, port.Options()...)
	for range 2 {
		lock, err := a.Lock(ctx, "a b")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Lock(ctx, "a b"); !errors.Is(err, tenure.ErrSkipped) {
			t.Error("a second lock:", err)
		}
		other, err := b.Lock(ctx, "a@20b")
		if err != nil {
			t.Fatal("two names share an election:", err)
		}
		if err := errors.Join(lock.Unlock(ctx), other.Unlock(ctx)); err != nil {
			t.Error(err)
		}
	}
}

func TestSlotToleratesEarlyAndLateTimers(t *testing.T) {
	tick := time.Date(2030, 1, 2, 3, 4, 0, 0, time.FixedZone("", 3600))
	for _, off := range []time.Duration{-time.Millisecond, 0, 50 * time.Second} {
		if got := slot(periodOf(tick.Add(off), time.Minute)); got != "2030-01-02T02:04:00.000Z" {
			t.Error(off, got)
		}
	}
}

// After a real pause the cancellation usually wins the race, so the test builds this state directly.
func TestElectorDoesNotWaitForCancellation(t *testing.T) {
	port, ctx := tenuretest.NewPort(), context.Background()
	defer port.Close()
	var elector Elector
	err := tenure.Try(ctx, "e", func(_ context.Context, l *tenure.Leadership) error {
		elector.set(&term{ctx, l})
		return elector.IsLeader(ctx)
	}, port.Options()...)
	if after := elector.IsLeader(ctx); err != nil || after != ErrNotLeader {
		t.Error(err, after)
	}
}
