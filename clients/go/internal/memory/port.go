// Package memory elects inside the process, for package tenuretest and for the address mem://.
package memory

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"
)

// A Port holds elections in memory.
type Port struct {
	http.Handler
	// Waits makes a single attempt wait for its turn. Without it, one that finds a leader is skipped at once.
	Waits bool

	closed    chan struct{}
	close     sync.Once
	mu        sync.Mutex
	elections map[string]*election
	token     uint64
}

type holder struct {
	ID    string    `json:"id"`
	Value string    `json:"value"`
	Token uint64    `json:"token"`
	Since time.Time `json:"since"`
}

type election struct {
	leader    *candidate
	waiting   []*candidate
	slot      string
	observers map[*outbox]bool
}

type candidate struct {
	holder
	priority int
	ttl      time.Duration
	lost     bool
	deadline time.Time // the latest that a check has granted
	lines    *outbox
}

// NewPort returns a port without elections.
func NewPort(version string) *Port {
	p := &Port{elections: map[string]*election{}, closed: make(chan struct{})}
	const path = "/v1/elections/{election}"
	routes := http.NewServeMux()
	routes.HandleFunc("GET /v1", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, object{"version": version, "can": []string{"candidates", "died"}})
	})
	routes.HandleFunc("GET "+path, p.state)
	routes.HandleFunc("GET "+path+"/events", p.observe)
	routes.HandleFunc("PUT "+path+"/candidates/{id}", p.contend)
	routes.HandleFunc("POST "+path+"/candidates/{id}/check", p.check)
	routes.HandleFunc("DELETE "+path+"/candidates/{id}", p.release)
	routes.HandleFunc("POST "+path+"/candidates/{id}/runs", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, object{})
	})
	p.Handler = routes
	return p
}

// Close ends all streams.
func (p *Port) Close() { p.close.Do(func() { close(p.closed) }) }

// Dial connects through a pipe, which no other process can reach.
func (p *Port) Dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go http.Serve(&singleListener{conn: server}, p)
	return client, nil
}

// A singleListener accepts one connection, which outlives it.
type singleListener struct {
	conn     net.Conn
	accepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }

func (l *singleListener) Close() error { return nil }

// Lose revokes the present tenure, and reports whether there was one.
func (p *Port) Lose(election string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.election(election)
	c := e.leader
	if c != nil {
		c.lines.put(object{"event": "lost", "token": c.Token, "reason": "evicted"})
		p.removeAfterLease(e, c)
	}
	return c != nil
}

// HandOver asks the leader to stop, and reports whether there was one.
func (p *Port) HandOver(election string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.election(election).leader
	if c != nil {
		c.lines.put(object{"event": "hand_over", "token": c.Token})
	}
	return c != nil
}

// Occupy puts a rival first in line.
func (p *Port) Occupy(election string) (leave func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.election(election)
	rival := &candidate{ID: "rival", priority: 1<<31 - 1, lines: newOutbox()}
	p.enter(e, rival)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.remove(e, rival)
	}
}
