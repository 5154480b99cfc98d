// Package tenurecron lets one of several gocron schedulers run the jobs: all of them with an
// [Elector], or each tick of each job with a [Locker].
package tenurecron

import (
	"context"
	"errors"
	"sync"

	"github.com/go-co-op/gocron/v2"
	"tenure.example/tenure"
)

// ErrNotLeader says that this process must not start the job.
var ErrNotLeader = errors.New("tenure: this scheduler does not lead")

// A term is a leadership that jobs share.
type term struct {
	ctx        context.Context
	leadership *tenure.Leadership
}

// check reads the clock: after a freeze, gocron's timers may fire before ctx is cancelled.
func (t *term) check() error {
	if t == nil || t.leadership.Check() != nil || t.ctx.Err() != nil {
		return ErrNotLeader
	}
	return nil
}

// run tells the body to stop when the term or gocron does.
func (t *term) run(job context.Context, body tenure.Body) error {
	ctx, stop := context.WithCancelCause(job)
	defer stop(nil)
	defer context.AfterFunc(t.ctx, func() { stop(context.Cause(t.ctx)) })()
	return body(ctx, t.leadership)
}

// An Elector is for [gocron.WithDistributedElector]. Its zero value is ready, and lets no job start
// until [Elector.Lead] has been elected.
type Elector struct {
	mu    sync.Mutex
	term  *term
	tasks sync.WaitGroup
}

var _ gocron.Elector = (*Elector)(nil)

// Lead contends until ctx ends, and returns as [tenure.Lead] does. Call it once at a time.
func (e *Elector) Lead(ctx context.Context, election string, options ...tenure.Option) error {
	return tenure.Lead(ctx, election, func(ctx context.Context, l *tenure.Leadership) error {
		e.set(&term{ctx, l})
		<-ctx.Done()
		e.set(nil)
		e.tasks.Wait()
		return nil
	}, options...)
}

func (e *Elector) set(t *term) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.term = t
}

// IsLeader returns nil if a job may start now. It asks no port.
func (e *Elector) IsLeader(context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.term.check()
}

// Task makes a task that is told to stop in time, and for which the release waits. Of other tasks an
// Elector only guards the start, because gocron does not tell it when they end.
func (e *Elector) Task(body tenure.Body) gocron.Task {
	return gocron.NewTask(func(job context.Context) error {
		term, err := e.enter()
		if err != nil {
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
