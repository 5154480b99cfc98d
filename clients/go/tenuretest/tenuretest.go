// Package tenuretest elects inside the process, on any system, for tests and development.
//
// It stands in for the port only: the code under test runs all of package tenure.
//
//	port := tenuretest.NewPort()
//	defer port.Close()
//	go tenure.Lead(ctx, "billing", bill, port.Options()...)
//	...
//	port.Lose("billing")
package tenuretest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"tenure.example/tenure"
)

// A Port holds elections in memory, and serves them on loopback.
type Port struct {
	// URL can be put into TENURE_HTTP for code that takes no options.
	URL string

	server    *httptest.Server
	closed    chan struct{}
	close     sync.Once
	mu        sync.Mutex
	elections map[string]*election
	token     uint64
	ids       int
}

type election struct {
	leader    *candidate
	waiting   []*candidate
	slot      string
	observers map[*outbox]bool
}

type candidate struct {
	tenure.Holder
	priority int
	ttl      time.Duration
	lost     bool
	deadline time.Time // the latest that a check has granted
	lines    *outbox
}

// NewPort starts a port.
func NewPort() *Port {
	p := &Port{elections: map[string]*election{}, closed: make(chan struct{})}
	const path = "/v1/elections/{election}"
	routes := http.NewServeMux()
	routes.HandleFunc("GET /v1", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, object{"version": tenure.Version, "can": []string{"candidates", "wait_ms", "slot", "slot_since"}})
	})
	routes.HandleFunc("GET "+path, p.state)
	routes.HandleFunc("GET "+path+"/events", p.observe)
	routes.HandleFunc("PUT "+path+"/candidates/{id}", p.contend)
	routes.HandleFunc("POST "+path+"/candidates/{id}/check", p.check)
	routes.HandleFunc("DELETE "+path+"/candidates/{id}", p.release)
	p.server = httptest.NewServer(routes)
	p.URL = p.server.URL
	return p
}

// Close stops the port. To its candidates that is a node which has died.
func (p *Port) Close() {
	p.close.Do(func() { close(p.closed) })
	p.server.Close()
}

// Options select this port, whatever the environment says. Each call returns a new id, so that one
// process can run several candidates.
func (p *Port) Options() []tenure.Option {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ids++
	return []tenure.Option{
		tenure.WithURLs(p.URL), tenure.WithID(fmt.Sprint("candidate-", p.ids)),
		tenure.WithToken(""), tenure.WithCA(""), tenure.WithCertificate("", ""),
	}
}

// Lose revokes the present tenure: the leader's context is cancelled and its Check fails. The next
// one leads when its body has returned, or its lease is over. Lose reports whether anybody led, and does
// not wait.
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

// HandOver asks the leader to stop: its context is cancelled, and it leads until its body has
// returned. HandOver reports whether anybody led, and does not wait.
func (p *Port) HandOver(election string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.election(election).leader
	if c != nil {
		c.lines.put(object{"event": "hand_over", "token": c.Token})
	}
	return c != nil
}

// Occupy puts a rival first in line, which leads from its turn on until leave is called.
func (p *Port) Occupy(election string) (leave func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.election(election)
	rival := &candidate{Holder: tenure.Holder{ID: "rival"}, priority: 1<<31 - 1, lines: newOutbox()}
	p.enter(e, rival)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.remove(e, rival)
	}
}
