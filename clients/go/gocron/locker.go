package tenurecron

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.example/tenure"
)

// A Locker is for [gocron.WithDistributedLocker] and [gocron.WithDistributedJobLocker]. Each job has
// an election, which is held until the job has returned.
type Locker struct {
	prefix  string
	period  time.Duration
	options []tenure.Option
	held    sync.Map // the *term of each job that runs
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker makes a locker whose elections are named prefix/JOB.
//
// A job runs at most once in each period on the clock, however short it is and however late another
// scheduler comes. The period must not be longer than the time between two ticks: time.Minute suits
// every cron line without seconds. With a period of 0, runs are only kept from overlapping.
func NewLocker(prefix string, period time.Duration, options ...tenure.Option) *Locker {
	return &Locker{prefix: prefix, period: period, options: options}
}

// The @ is missing here because it marks what was replaced.
var notInAName = regexp.MustCompile(`[^A-Za-z0-9._:/-]`)

func (l *Locker) attempt(ctx context.Context, job string, body tenure.Body) error {
	election := l.prefix + "/" + notInAName.ReplaceAllStringFunc(job, func(s string) string { return fmt.Sprintf("@%x", s) })
	if l.period <= 0 {
		return tenure.Try(ctx, election, body, l.options...)
	}
	return tenure.Once(ctx, election, slot(time.Now(), l.period), body, l.options...)
}

// slot allows for a timer that fires a little before the wall clock reaches the tick.
func slot(now time.Time, period time.Duration) string {
	return now.Add(min(period/10, time.Second)).Truncate(period).UTC().Format("2006-01-02T15:04:05.000Z")
}

// Lock returns an error that wraps [tenure.ErrSkipped] if another scheduler runs the job, or has run
// it in this period. Other errors also go to [slog.Default], because gocron drops them.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	locked, unlocked, released := make(chan struct{}), make(chan struct{}), make(chan struct{})
	var err error
	go func() {
		defer close(released)
		err = l.attempt(ctx, job, func(ctx context.Context, leadership *tenure.Leadership) error {
			term := &term{ctx, leadership}
			l.held.Store(job, term)
			defer l.held.CompareAndDelete(job, term)
			close(locked)
			<-unlocked // also when told to stop: the job still runs
			return nil
		})
		if err != nil && !errors.Is(err, tenure.ErrSkipped) && ctx.Err() == nil {
			slog.Warn("tenure: a job has not got its lock, or has not kept it", "job", job, "error", err)
		}
	}()
	select {
	case <-released:
		return nil, err
	case <-locked:
		return lock(sync.OnceValue(func() error {
			close(unlocked)
			<-released
			return err
		})), nil
	}
}

type lock func() error

func (unlock lock) Unlock(context.Context) error { return unlock() }

// Task makes a task that is told to stop when its lock is about to end. The job must have that name,
// by [gocron.WithName].
func (l *Locker) Task(job string, body tenure.Body) gocron.Task {
	return gocron.NewTask(func(ctx context.Context) error {
		held, ok := l.held.Load(job)
		if !ok {
			err := fmt.Errorf("tenure: no lock is held for %q: give the job this locker and gocron.WithName(%[1]q)", job)
			slog.Error(err.Error())
			return err
		}
		if err := held.(*term).check(); err != nil {
			return err
		}
		return held.(*term).run(ctx, body)
	})
}
