//go:build linux

package tenurecron

// What gocron expects of any elector or locker, with several schedulers in this process.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"tenure.example/tenure"
	"tenure.example/tenure/internal/testnode"
)

func as(node *testnode.Node, id any) []tenure.Option {
	return []tenure.Option{tenure.WithURLs(node.URL), tenure.WithID(fmt.Sprint(id)), tenure.WithTTL(testnode.LongTTL)}
}

func newScheduler(t *testing.T, options ...gocron.SchedulerOption) gocron.Scheduler {
	scheduler, err := gocron.NewScheduler(options...)
	if err != nil {
		t.Fatal(err)
	}
	return scheduler
}

func addJob(t *testing.T, s gocron.Scheduler, name string, when gocron.JobDefinition, task gocron.Task, options ...gocron.JobOption) {
	if _, err := s.NewJob(when, task, append(options, gocron.WithName(name))...); err != nil {
		t.Fatal(err)
	}
}

func immediately() gocron.JobDefinition {
	return gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
}

func TestOneOfThreeSchedulersRunsATick(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	for kind, want := range map[string]int32{"scheduler locker": 1, "job locker": 1, "disabled locker": 3} {
		var runs, lockErrors atomic.Int32
		for id := range 3 {
			locker := NewLocker("jobs", 1000*time.Hour, as(node, id)...)
			scheduler := newScheduler(t, gocron.WithDistributedLocker(locker))
			options := []gocron.JobOption{
				gocron.WithDisabledDistributedJobLocker(kind == "disabled locker"),
				gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) {
					if errors.Is(err, tenure.ErrSkipped) {
						lockErrors.Add(1)
					}
				})),
			}
			if kind == "job locker" {
				scheduler = newScheduler(t)
				options = append(options, gocron.WithDistributedJobLocker(locker))
			}
			addJob(t, scheduler, kind, immediately(), gocron.NewTask(func() { runs.Add(1) }), options...)
			scheduler.Start()
			defer scheduler.Shutdown()
		}
		testnode.Until(t, kind+": each has run or skipped", func() bool { return runs.Load()+lockErrors.Load() == 3 })
		if runs.Load() != want {
			t.Errorf("%s: %d runs, want %d", kind, runs.Load(), want)
		}
	}
}

func TestOnlyTheLeaderRunsJobsAndItResignsWithoutAScheduler(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	ctx := t.Context()
	ran := make(chan int, 1000)
	ended := make(chan error, 3)
	var schedulers []gocron.Scheduler
	for id := range 3 {
		elector := &Elector{}
		scheduler := newScheduler(t, gocron.WithDistributedElector(elector))
		addJob(t, scheduler, "job", gocron.DurationJob(tick), gocron.NewTask(func() { ran <- id }))
		schedulers = append(schedulers, scheduler)
		go func() { ended <- elector.Run(ctx, scheduler, "scheduler", as(node, id)...) }()
	}
	leader := testnode.Next(t, ran)
	for range 5 {
		if id := testnode.Next(t, ran); id != leader {
			t.Fatalf("%d ran a job while %d leads", id, leader)
		}
	}
	schedulers[leader].Shutdown()
	if err := testnode.Next(t, ended); !strings.Contains(fmt.Sprint(err), "shut down") {
		t.Error(err)
	}
	for testnode.Next(t, ran) == leader {
	}
}

// Regression: a slot that blocks all ticks was logged like another replica's turn.
func TestOnlyALaterSlotCausesAWarning(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	const period = 1000 * time.Hour
	ctx := context.Background()
	for _, taken := range []string{slot(periodOf(time.Now(), period)), "manual-1"} {
		if err := tenure.Once(ctx, "jobs/job", taken, func(context.Context, *tenure.Leadership) error { return nil }, as(node, "a")...); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		logger := tenure.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
		_, err := NewLocker("jobs", period, append(as(node, "b"), logger)...).Lock(ctx, "job")
		if !errors.Is(err, tenure.ErrSkipped) || strings.Contains(log.String(), "tenure forget") != (taken == "manual-1") {
			t.Errorf("after %s: %v, with the log %q", taken, err, log.String())
		}
	}
}

// Regression: the slot came from the clock, so a tick that waited in the queue got a new one.
func TestQueuedTickDoesNotRunTwice(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	var runs atomic.Int32
	invoices := gocron.NewTask(func() { runs.Add(1) })
	busy := newScheduler(t, gocron.WithDistributedLocker(NewLocker("jobs", tick, as(node, "busy")...)),
		gocron.WithLimitConcurrentJobs(1, gocron.LimitModeWait))
	defer busy.Shutdown()
	started := make(chan bool)
	finish := make(chan bool)
	addJob(t, busy, "report", immediately(), gocron.NewTask(func() { close(started); <-finish }))
	busy.Start()
	testnode.Next(t, started)
	skipped := make(chan error, 1)
	addJob(t, busy, "invoices", immediately(), invoices,
		gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { skipped <- err })))

	idle := newScheduler(t, gocron.WithDistributedLocker(NewLocker("jobs", tick, as(node, "idle")...)))
	addJob(t, idle, "invoices", immediately(), invoices)
	idle.Start()
	testnode.Until(t, "the idle scheduler has run the tick", func() bool { return runs.Load() == 1 })
	idle.Shutdown()
	time.Sleep(2 * tick) // The clock moves on to another period.
	close(finish)
	if err := testnode.Next(t, skipped); !errors.Is(err, tenure.ErrSkipped) || runs.Load() != 1 {
		t.Error(runs.Load(), err)
	}
}

func TestUnlockAfterShutdownReleasesAndAnyNameLocks(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	long := strings.Repeat("отчёт ", 50)
	ctx, shutDown := context.WithCancel(context.Background())
	locker := NewLocker("jobs", 0, as(node, "a")...)
	first, err1 := locker.Lock(ctx, long+"1")
	second, err2 := locker.Lock(ctx, long+"2")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	shutDown()
	if err := errors.Join(first.Unlock(ctx), second.Unlock(ctx)); err != nil {
		t.Error(err)
	}
	next, err := NewLocker("jobs", 0, as(node, "b")...).Lock(context.Background(), long+"1")
	if err != nil {
		t.Fatal(err)
	}
	next.Unlock(ctx)
}

func TestTaskResultsAreRecorded(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	locker := NewLocker("jobs", time.Minute, as(node, "a")...)
	scheduler := newScheduler(t, gocron.WithDistributedLocker(locker))
	defer scheduler.Shutdown()
	scheduler.Start()
	for want, result := range map[string]error{"succeeded": nil, "failed": errors.New("no database")} {
		addJob(t, scheduler, want, immediately(), locker.Task(want, func(context.Context, *tenure.Leadership) error { return result }))
		testnode.Until(t, "a run has "+want, func() bool { return node.LastResult(t, "jobs/"+want) == want })
	}
}

// Regression: a new locker refused its first tick because of the previous deployment's slot.
func TestFirstTickAfterADeployRuns(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	ctx := context.Background()
	previous, err := NewLocker("jobs", time.Second, as(node, "old")...).Lock(ctx, "invoices")
	if err != nil {
		t.Fatal(err)
	}
	previous.Unlock(ctx)
	time.Sleep(100 * time.Millisecond)
	locker := NewLocker("jobs", time.Second, as(node, "new")...)
	time.Sleep(time.Second)
	lock, err := locker.Lock(ctx, "invoices")
	if err != nil {
		t.Fatal(err)
	}
	lock.Unlock(ctx)
	testnode.Until(t, "a plain task is recorded", func() bool { return node.LastResult(t, "jobs/invoices") == "succeeded" })
}

func TestMonitorRecordsTheLeadersRuns(t *testing.T) {
	t.Parallel()
	node := testnode.StartNode(t)
	ctx := t.Context()
	var elector Elector
	scheduler := newScheduler(t, gocron.WithDistributedElector(&elector), gocron.WithMonitorStatus(elector.Monitor()))
	addJob(t, scheduler, "bill", gocron.DurationJob(tick), gocron.NewTask(func() error { return errors.New("no database") }))
	go elector.Run(ctx, scheduler, "shop", as(node, "a")...)
	testnode.Until(t, "the failure is recorded", func() bool { return node.LastResult(t, "shop/bill") == "failed" })
}
