package memory

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"
)

// pollInterval is how often a waiting attempt checks whether the election is vacant.
const pollInterval = 10 * time.Millisecond

type object = map[string]any

// A name that a node would refuse must not pass a test.
var validName = regexp.MustCompile(`^[A-Za-z0-9._:/@-]{1,255}$`)

// An outbox holds the lines of one stream, under Port.mu.
type outbox struct {
	lines []any
	ready chan struct{}
}

func newOutbox() *outbox { return &outbox{ready: make(chan struct{}, 1)} }

func (o *outbox) put(line any) {
	o.lines = append(o.lines, line)
	select {
	case o.ready <- struct{}{}:
	default:
	}
}

// deliver sends lines until either end closes, and an empty one as a keepalive.
func (p *Port) deliver(w http.ResponseWriter, r *http.Request, o *outbox, format string) {
	for {
		select {
		case <-r.Context().Done():
			return
		case <-p.closed:
			return
		case <-time.After(15 * time.Second):
			fmt.Fprintln(w)
		case <-o.ready:
		}
		p.mu.Lock()
		lines := o.lines
		o.lines = nil
		p.mu.Unlock()
		for _, line := range lines {
			text, _ := json.Marshal(line)
			fmt.Fprintf(w, format, text)
		}
		w.(http.Flusher).Flush()
	}
}

func writeJSON(w http.ResponseWriter, body any) { json.NewEncoder(w).Encode(body) }

func writeProblem(w http.ResponseWriter, status int, code, detail string) {
	w.WriteHeader(status)
	writeJSON(w, object{"code": code, "title": "the test port rejected the request", "detail": detail, "next": "see `tenure explain " + code + "`"})
}

func (p *Port) contend(w http.ResponseWriter, r *http.Request) {
	if e, c := p.admit(w, r); c != nil {
		p.deliver(w, r, c.lines, "%s\n")
		p.mu.Lock()
		defer p.mu.Unlock()
		p.removeAfterLease(e, c)
	}
}

func (p *Port) admit(w http.ResponseWriter, r *http.Request) (*election, *candidate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	name, id, query := r.PathValue("election"), r.PathValue("id"), r.URL.Query()
	e, slot := p.election(name), query.Get("slot")
	if wait, _ := strconv.Atoi(query.Get("wait_ms")); p.Waits {
		giveUp := time.Now().Add(time.Duration(wait) * time.Millisecond)
		for e.leader != nil && time.Now().Before(giveUp) {
			p.mu.Unlock()
			time.Sleep(pollInterval)
			p.mu.Lock()
			if r.Context().Err() != nil {
				return nil, nil
			}
		}
	}
	switch {
	case !validName.MatchString(name) || !validName.MatchString(id):
		writeProblem(w, http.StatusBadRequest, "bad_request", "a name has 1 to 255 letters, digits and ._:/@-")
	case e.find(id) != nil:
		writeProblem(w, http.StatusConflict, "duplicate", id+" is already in use")
	case e.leader != nil && (slot != "" || query.Has("wait_ms")):
		writeProblem(w, http.StatusConflict, "not_elected", e.leader.ID+" leads")
	case slot != "" && slot < e.slot && byNumber(slot) > byNumber(e.slot):
		writeProblem(w, http.StatusConflict, "slot_order", slot+" sorts before "+e.slot+", byte by byte")
	case slot != "" && cmp.Or(query.Get("slot_since"), slot) <= e.slot:
		writeProblem(w, http.StatusConflict, "slot_taken", e.slot+" has been taken")
	default:
		ttl, _ := strconv.Atoi(query.Get("ttl_ms"))
		c := &candidate{ttl: time.Duration(ttl) * time.Millisecond, lines: newOutbox()}
		c.ID = id
		c.Value = cmp.Or(query.Get("value"), id)
		c.priority, _ = strconv.Atoi(query.Get("priority"))
		c.lines.put(object{"event": "contends", "ttl_ms": ttl})
		e.slot = max(e.slot, slot)
		p.enter(e, c)
		return e, c
	}
	return nil, nil
}

func (p *Port) check(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch c := p.election(r.PathValue("election")).find(r.PathValue("id")); {
	case c == nil:
		writeProblem(w, http.StatusNotFound, "no_candidate", "not a candidate")
	case c.Token == 0 || c.lost:
		writeJSON(w, object{"leads": false})
	default:
		c.deadline = time.Now().Add(c.ttl)
		writeJSON(w, object{"leads": true, "token": c.Token, "valid_ms": c.ttl.Milliseconds()})
	}
}

func (p *Port) release(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.election(r.PathValue("election"))
	token, _ := strconv.ParseUint(r.URL.Query().Get("token"), 10, 64)
	switch c := e.find(r.PathValue("id")); {
	case c == nil:
		writeProblem(w, http.StatusNotFound, "no_candidate", "not a candidate")
	case c.Token != token:
		writeProblem(w, http.StatusConflict, "token_changed", "it has another token")
	default:
		c.lines.put(object{"event": "left"})
		p.remove(e, c)
		writeJSON(w, object{"left": true})
	}
}

func (p *Port) state(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	writeJSON(w, p.election(r.PathValue("election")).event("now"))
}

func (p *Port) observe(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	e, events := p.election(r.PathValue("election")), newOutbox()
	e.observers[events] = true
	events.put(e.event("now"))
	p.mu.Unlock()
	p.deliver(w, r, events, "data: %s\n\n")
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(e.observers, events)
}

var number = regexp.MustCompile(`\d+`)

func byNumber(slot string) string {
	return number.ReplaceAllStringFunc(slot, func(digits string) string { return fmt.Sprintf("%032s", digits) })
}
