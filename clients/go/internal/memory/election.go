package memory

import (
	"cmp"
	"slices"
	"time"
)

// The functions of this file are called with Port.mu held.

func (p *Port) election(name string) *election {
	if p.elections[name] == nil {
		p.elections[name] = &election{observers: map[*outbox]bool{}}
	}
	return p.elections[name]
}

func (e *election) find(id string) *candidate {
	for _, c := range append([]*candidate{e.leader}, e.waiting...) {
		if c != nil && c.ID == id {
			return c
		}
	}
	return nil
}

func (e *election) event(name string) object {
	if e.leader == nil {
		return object{"event": name, "view": "vacant", "leader": nil}
	}
	return object{"event": name, "view": "led", "leader": e.leader.holder}
}

func (e *election) announce(name string) {
	for observer := range e.observers {
		observer.put(e.event(name))
	}
}

func (p *Port) enter(e *election, c *candidate) {
	e.waiting = append(e.waiting, c)
	slices.SortStableFunc(e.waiting, func(a, b *candidate) int { return cmp.Compare(b.priority, a.priority) })
	p.elect(e)
}

func (p *Port) elect(e *election) {
	if e.leader != nil || len(e.waiting) == 0 {
		return
	}
	p.token++
	e.leader, e.waiting = e.waiting[0], e.waiting[1:]
	e.leader.Token, e.leader.Since = p.token, time.Now()
	e.leader.lines.put(object{"event": "elected", "token": p.token})
	e.announce("elected")
}

func (p *Port) remove(e *election, c *candidate) {
	e.waiting = slices.DeleteFunc(e.waiting, func(other *candidate) bool { return other == c })
	if e.leader == c {
		e.leader = nil
		e.announce("ended")
		p.elect(e)
	}
}

// removeAfterLease removes a candidate when its lease has expired.
func (p *Port) removeAfterLease(e *election, c *candidate) {
	c.lost = true
	time.AfterFunc(time.Until(c.deadline), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.remove(e, c)
	})
}
