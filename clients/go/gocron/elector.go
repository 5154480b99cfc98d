// Package tenurecron lets one of several gocron schedulers run the jobs: all of them with an
// [Elector], or each tick of each job with a [Locker].
package tenurecron

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"tenure.example/tenure"
)

// ErrNotLeader says that this process must not start the job.
var ErrNotLeader = errors.New("tenure: this scheduler is not the leader")

// A term is a leadership that jobs share.
type term struct {
	ctx        context.Context
	leadership *tenure.Leadership
}

// check reads the clock: after a pause, gocron's timers may fire before ctx is cancelled.
func (t *term) check() error {
	if t == nil || t.leadership.Check() != nil || t.ctx.Err() != nil {
		return ErrNotLeader
	}
	return nil
}

// run cancels the body when the term or the job is cancelled.
func (t *term) run(job context.Context, body tenure.Body) error {
	ctx, cancel := context.WithCancelCause(job)
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })()
	return body(ctx, t.leadership)
}

// An Elector is for [gocron.WithDistributedElector]. Its zero value is ready, and lets no job start
// until [Elector.Lead] has been elected.
type Elector struct {
	deadlines
	report atomic.Pointer[reportFunc] // set by Lead
	mu     sync.Mutex
	term   *term
	tasks  sync.WaitGroup
}

type reportFunc func(job string, duration time.Duration, result error) error

var _ gocron.Elector = (*Elector)(nil)

// Run starts the scheduler and contends while it runs. When ctx ends, Run shuts the scheduler down,
// which waits for all jobs, and only then releases. It also returns if the scheduler is shut down
// elsewhere, so that no leader stays without one.
func (e *Elector) Run(ctx context.Context, scheduler gocron.Scheduler, election string, options ...tenure.Option) error {
	scheduler.Start()
	leadCtx, stopLeading := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLeading()
	result := make(chan error, 1)
	go func() { result <- e.Lead(leadCtx, election, options...) }()
	for scheduler.Jobs() != nil { // nil only after Shutdown
		select {
		case err := <-result:
			return errors.Join(err, scheduler.Shutdown())
		case <-ctx.Done():
			err := scheduler.Shutdown()
			stopLeading()
			<-result
			return errors.Join(ctx.Err(), err)
		case <-time.After(time.Second):
		}
	}
	stopLeading()
	<-result
	return errors.New("tenure: the scheduler was shut down, so this process no longer contends")
}

// Lead contends until ctx ends, and returns as [tenure.Lead] does. Unlike [Elector.Run], it leaves
// the scheduler to the caller, who must cancel ctx when that stops. Calls must not overlap.
func (e *Elector) Lead(ctx context.Context, election string, options ...tenure.Option) error {
	client, err := tenure.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	report := reportFunc(func(job string, duration time.Duration, result error) error {
		return client.Report(context.WithoutCancel(ctx), jobElection(election, job), duration, result, e.options(job)...)
	})
	e.report.Store(&report)
	return client.Lead(ctx, election, func(ctx context.Context, l *tenure.Leadership) error {
		slog.Info("tenure: acquired leadership, running jobs", "election", election, "token", l.Token)
		e.set(&term{ctx, l})
		<-ctx.Done()
		e.set(nil)
		slog.Info("tenure: no longer the leader, skipping ticks", "election", election, "cause", context.Cause(ctx))
		e.tasks.Wait()
		return nil
	})
}

// Monitor is for [gocron.WithMonitorStatus]. It records each run in `tenure jobs` as ELECTION/JOB, with
// the name from [gocron.WithName].
func (e *Elector) Monitor() gocron.MonitorStatus { return monitor{e} }

type monitor struct{ elector *Elector }

func (monitor) IncrementJob(uuid.UUID, string, []string, gocron.JobStatus) {}

func (monitor) RecordJobTiming(time.Time, time.Time, uuid.UUID, string, []string) {}

func (m monitor) RecordJobTimingWithStatus(start, end time.Time, _ uuid.UUID, job string, _ []string, _ gocron.JobStatus, result error) {
	if report := m.elector.report.Load(); report != nil && !errors.Is(result, ErrNotLeader) {
		if err := (*report)(job, end.Sub(start), result); err != nil {
			slog.Warn("tenure: could not record a run", "job", job, "error", err)
		}
	}
}

func (e *Elector) set(t *term) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.term = t
}

// IsLeader returns nil if a job may start now. It sends no request. gocron drops the error, so each
// skipped tick is logged to [slog.Default].
func (e *Elector) IsLeader(ctx context.Context) error {
	e.mu.Lock()
	err := e.term.check()
	e.mu.Unlock()
	if err != nil {
		slog.InfoContext(ctx, "tenure: skipping a tick", "reason", err)
	}
	return err
}

// Task makes a task that is told to stop in time, and for which the release waits. For other tasks
// an Elector only guards the start, because gocron does not tell it when they end.
func (e *Elector) Task(body tenure.Body) gocron.Task {
	return gocron.NewTask(func(job context.Context) error {
		term, err := e.enter()
		if err != nil {
			slog.Warn("tenure: skipping a tick", "reason", err)
			return err
		}
		defer e.tasks.Done()
		return term.run(job, body)
	})
}

func (e *Elector) enter() (*term, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	err := e.term.check()
	if err == nil {
		e.tasks.Add(1)
	}
	return e.term, err
}
