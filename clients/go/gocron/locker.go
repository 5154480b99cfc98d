package tenurecron

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.example/tenure"
)

const maxElectionLen = 255

// A Locker is for [gocron.WithDistributedLocker] and [gocron.WithDistributedJobLocker]. Each job has
// an election, which is held until the job has returned.
type Locker struct {
	deadlines
	prefix  string
	period  time.Duration
	created time.Time
	client  func() (*tenure.Client, error)

	handled   sync.Map // by job: the time.Time of the last period in which Lock was called
	held      sync.Map // by job: the *run in progress
	reporting sync.Map // the jobs that have a Task, and so a result
}

// deadlines holds the time.Duration within which each job must succeed.
type deadlines struct{ byJob sync.Map }

// ExpectEvery makes a job overdue after this long without a success; 0 removes its deadline. gocron does
// not tell a plug-in the schedule.
func (d *deadlines) ExpectEvery(job string, period time.Duration) { d.byJob.Store(job, period) }

func (d *deadlines) options(job string) []tenure.Option {
	if period, ok := d.byJob.Load(job); ok {
		return []tenure.Option{tenure.WithExpectEvery(period.(time.Duration))}
	}
	return nil
}

// A run is a job that holds its lock.
type run struct {
	term
	result error // written by the job before it unlocks
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker makes a locker whose elections are named prefix/JOB.
//
// A job runs at most once in each period on the clock. A tick that comes late, for example from the
// queue of a limit mode, is also skipped if another scheduler has run the job since this one's
// previous tick.
//
// Use the shortest time between two ticks of any job as the period: time.Minute suits every cron line
// without seconds. With a period of 0, runs are only kept from overlapping.
func NewLocker(prefix string, period time.Duration, options ...tenure.Option) *Locker {
	// The election may be held for a moment by a scheduler whose late tick is being refused.
	options = append([]tenure.Option{tenure.WithWait(max(0, min(period/2, 2*time.Second)))}, options...)
	client := sync.OnceValues(func() (*tenure.Client, error) { return tenure.NewClient(options...) })
	return &Locker{prefix: prefix, period: period, created: time.Now(), client: client}
}

// An @ is escaped too, because it starts an escape.
var invalidNameChars = regexp.MustCompile(`[^A-Za-z0-9._:/-]`)

// jobElection escapes the job's name, and replaces the end of a long one with a hash.
func jobElection(prefix, job string) string {
	name := prefix + "/" + invalidNameChars.ReplaceAllStringFunc(job, func(s string) string { return fmt.Sprintf("@%x", s) })
	if len(name) <= maxElectionLen {
		return name
	}
	hash := fmt.Sprintf("@@%.16x", sha256.Sum256([]byte(name)))
	return name[:maxElectionLen-len(hash)] + hash
}

func (l *Locker) attempt(ctx context.Context, job string, body tenure.Body) error {
	client, err := l.client()
	if err != nil {
		return err
	}
	options := append(l.options(job), tenure.WithResult(), tenure.WithScheduledRun())
	if _, reports := l.reporting.Load(job); !reports {
		options = append(options, tenure.WithUnknownResult())
	}
	if l.period <= 0 {
		return client.Try(ctx, jobElection(l.prefix, job), body, options...)
	}
	// gocron does not pass the tick's time. It lies after this job's previous tick, and not after now.
	current := periodOf(time.Now(), l.period)
	earliest := periodOf(l.created, l.period)
	if previous, ok := l.handled.Swap(job, current); ok {
		if previous.(time.Time).Equal(current) {
			return fmt.Errorf("%w: the job has already had a tick in this period", tenure.ErrSkipped)
		}
		earliest = previous.(time.Time).Add(l.period)
	} else {
		// The previous deployment may have run a tick in the period in which this one started.
		options = append(options, tenure.WithTickAfter(l.created))
	}
	return client.Once(ctx, jobElection(l.prefix, job), slot(current), body, append(options, tenure.WithSlotSince(slot(earliest)))...)
}

// periodOf allows for a timer that fires a little before the wall clock reaches the tick.
func periodOf(now time.Time, period time.Duration) time.Time {
	return now.Add(min(period/10, time.Second)).Truncate(period)
}

func slot(period time.Time) string { return period.UTC().Format("2006-01-02T15:04:05.000Z") }

// Lock returns an error that wraps [tenure.ErrSkipped] if another scheduler runs the job, or has run
// this tick. gocron drops errors, so they are also logged to [slog.Default].
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	// A tenure lasts for one call of a body, but gocron locks and unlocks in two calls. So a goroutine
	// runs a body that only waits for Unlock.
	locked := make(chan struct{})
	unlocked := make(chan struct{})
	released := make(chan struct{})
	var err error
	// Once the job runs, only Unlock ends the attempt: a scheduler that shuts down waits for its jobs.
	attemptCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	keepAttempt := context.AfterFunc(ctx, cancel)
	go func() {
		defer close(released)
		defer cancel()
		defer keepAttempt()
		var current run
		err = l.attempt(attemptCtx, job, func(ctx context.Context, leadership *tenure.Leadership) error {
			keepAttempt()
			current.term = term{ctx, leadership}
			l.held.Store(job, &current)
			defer l.held.CompareAndDelete(job, &current)
			close(locked)
			<-unlocked // even when told to stop, because the job still runs
			return current.result
		})
		_, hasTask := l.reporting.Load(job)
		switch {
		case errors.Is(err, current.result):
			err = nil // The job's own error is not a failure of the lock.
		case errors.Is(err, tenure.ErrSkipped):
			slog.Info("tenure: skipping a tick", "job", job, "reason", err)
		case current.leadership == nil:
			slog.Warn("tenure: skipping a tick, which may not run anywhere", "job", job, "error", err)
		case hasTask: // Any other job cannot see a stop, so the client has logged its loss.
			slog.Warn("tenure: a job lost its lock", "job", job, "error", err)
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

// Task makes a task that is told to stop when its lock is about to end, and whose outcome appears in
// `tenure jobs`. The job must have that name, by [gocron.WithName].
func (l *Locker) Task(job string, body tenure.Body) gocron.Task {
	l.reporting.Store(job, true)
	return gocron.NewTask(func(ctx context.Context) error {
		held, ok := l.held.Load(job)
		if !ok {
			err := fmt.Errorf("tenure: no lock is held for %q: give the job this locker and gocron.WithName(%[1]q)", job)
			slog.Error(err.Error())
			return err
		}
		current := held.(*run)
		if current.result = current.check(); current.result == nil {
			current.result = errors.New("the job panicked")
			current.result = current.run(ctx, body)
		}
		return current.result
	})
}
