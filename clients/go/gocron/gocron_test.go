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
	"tenure.example/tenure/internal/rig"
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

func say(word string, at time.Time) { fmt.Println(word, at.UnixNano()) }

// stamped notes the time before each question, so that a freeze behind the answer blames nobody.
type stamped struct{ *Elector }

func (s stamped) IsLeader(ctx context.Context) error {
	at := time.Now()
	err := s.Elector.IsLeader(ctx)
	if err == nil {
		say("may", at)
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
		say("begin", time.Now())
		<-ctx.Done()
		time.Sleep(2 * tick) // It is slow to stop.
		say("end", time.Now())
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
	say("started", time.Now())
	if strings.HasPrefix(kind, "elector") {
		fmt.Println(elector.Lead(ctx, "scheduler", options...))
	}
	<-ctx.Done()
}

// announcing prints the second for which it has got a lock, unless it cannot tell which that was.
type announcing struct{ *Locker }

func (a announcing) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	before := slot(time.Now(), time.Second)
	lock, err := a.Locker.Lock(ctx, job)
	if at, _ := time.Parse(time.RFC3339, before); err == nil && before == slot(time.Now(), time.Second) {
		say("ran", at)
	} else if errors.Is(err, tenure.ErrSkipped) {
		say("skipped", at)
	}
	return lock, err
}

type app struct {
	*rig.Child
	t *testing.T
}

func start(t *testing.T, kind, url string, ttl time.Duration, env ...string) app {
	a := app{rig.Start(t, append(env, "INSTANCE="+kind, "TENURE_HTTP="+url, "TTL="+ttl.String()), os.Args[0]), t}
	a.says("started", 1)
	return a
}

func (a app) times(word string) (times []int64) {
	lines := strings.Split(a.Output(), "\n")
	for _, line := range lines[:len(lines)-1] {
		var at int64
		if _, err := fmt.Sscanf(line, word+" %d", &at); err == nil {
			times = append(times, at)
		}
	}
	return times
}

// says waits for the nth such line, and gives its time.
func (a app) says(word string, n int) int64 {
	a.t.Helper()
	rig.Until(a.t, "an instance says "+word, func() bool { return len(a.times(word)) >= n })
	return a.times(word)[n-1]
}

func (a app) signal(s syscall.Signal) { a.Process.Signal(s) }

func TestAThawedElectorLetsNoJobStart(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t)
	leader := start(t, "elector", node.URL, short)
	leader.says("may", 1)
	rival := start(t, "elector", node.URL, short)
	for range 3 {
		seen := len(rival.times("may"))
		leader.signal(syscall.SIGSTOP)
		since := rival.says("may", seen+1)
		leader.signal(syscall.SIGCONT)
		rival.says("may", seen+10)
		if last := slices.Max(leader.times("may")); last > since {
			t.Fatalf("a job could start %v after the next one led", time.Duration(last-since))
		}
		leader, rival = rival, leader
	}
}

func TestAJobEndsBeforeTheNextBegins(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"elector, endless", "locker, endless"} {
		t.Run(kind+", SIGTERM", func(t *testing.T) {
			t.Parallel()
			node := rig.StartNode(t)
			a := start(t, kind, node.URL, rig.Long)
			a.says("begin", 1)
			b := start(t, kind, node.URL, rig.Long)
			a.signal(syscall.SIGTERM)
			if b.says("begin", 1) < a.says("end", 1) {
				t.Error("both have run the job")
			}
		})
		t.Run(kind+", its node is stopped", func(t *testing.T) {
			t.Parallel()
			node := rig.StartNode(t)
			relay := node.StartRelay(t)
			a := start(t, kind, relay.URL, 2*short)
			a.says("begin", 1)
			b := start(t, kind, node.URL, 2*short)
			relay.Process.Signal(syscall.SIGSTOP)
			if b.says("begin", 1) < a.says("end", 1) {
				t.Error("both have run the job")
			}
		})
	}
}

func TestATickRunsOnceDespiteSkewAndAFreeze(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t)
	early := start(t, "locker", node.URL, short)
	late := start(t, "locker", node.URL, short, "SKEW=300ms")
	late.says("skipped", 2)
	early.signal(syscall.SIGSTOP)
	late.says("ran", len(late.times("ran"))+2)
	early.signal(syscall.SIGCONT)
	early.says("ran", len(early.times("ran"))+2)
	ticks := slices.Sorted(slices.Values(append(early.times("ran"), late.times("ran")...)))
	if len(slices.Compact(slices.Clone(ticks))) != len(ticks) {
		t.Errorf("a tick has run twice: %v", ticks)
	}
}

func TestWithoutAPeriodALockOnlyExcludes(t *testing.T) {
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

func TestASlotTakesEarlyAndLateTimers(t *testing.T) {
	tick := time.Date(2030, 1, 2, 3, 4, 0, 0, time.FixedZone("", 3600))
	for _, off := range []time.Duration{-time.Millisecond, 0, 50 * time.Second} {
		if got := slot(tick.Add(off), time.Minute); got != "2030-01-02T02:04:00.000Z" {
			t.Error(off, got)
		}
	}
}

// After a real thaw the cancellation mostly wins the race, so this state is made by hand.
func TestAnElectorDoesNotWaitForTheCancellation(t *testing.T) {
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
