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
	"net/http/httptest"
	"sync"

	"tenure.example/tenure"
	"tenure.example/tenure/internal/memory"
)

// A Port holds elections in memory, and serves them on loopback.
type Port struct {
	// URL can be put into TENURE_HTTP for code that takes no options.
	URL string

	server *httptest.Server
	memory *memory.Port
	mu     sync.Mutex
	ids    int
}

// NewPort starts a port.
func NewPort() *Port {
	port := memory.NewPort(tenure.Version)
	server := httptest.NewServer(port)
	return &Port{URL: server.URL, server: server, memory: port}
}

// Close stops the port. To its candidates that is a node which has died.
func (p *Port) Close() {
	p.memory.Close()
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
func (p *Port) Lose(election string) bool { return p.memory.Lose(election) }

// HandOver asks the leader to stop: its context is cancelled, and it leads until its body has
// returned. HandOver reports whether anybody led, and does not wait.
func (p *Port) HandOver(election string) bool { return p.memory.HandOver(election) }

// Occupy puts a rival first in line, which leads from its turn on until leave is called.
func (p *Port) Occupy(election string) (leave func()) { return p.memory.Occupy(election) }
