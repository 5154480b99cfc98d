package tenure

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// A stream is an answer that is read line by line, and given up when it falls silent.
type stream struct {
	lines   *bufio.Scanner
	watch   *time.Timer
	silence time.Duration
	close   func()
}

// stream gives up when ctx ends before the first line. After that it lives until it is closed.
func (p port) stream(ctx context.Context, method, path string, first, silence time.Duration) (*stream, []byte, error) {
	life, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	s := &stream{silence: silence}
	s.watch = time.AfterFunc(first, func() { cancel(errors.New("no answer in time")) })
	s.close = func() {
		s.watch.Stop()
		cancel(nil) // closes the connection
	}
	defer context.AfterFunc(ctx, s.close)()
	body, err := p.send(life, method, path)
	var line []byte
	if err == nil {
		s.lines = bufio.NewScanner(body)
		s.lines.Buffer(nil, longestLine)
		s.lines.Split(wholeLines)
		line, err = s.next()
	}
	if err != nil {
		s.close()
		return nil, nil, err
	}
	return s, line, nil
}

func (s *stream) next() ([]byte, error) {
	if !s.lines.Scan() {
		s.watch.Stop()
		return nil, fmt.Errorf("the connection has ended: %w", cmp.Or(s.lines.Err(), io.EOF))
	}
	s.watch.Reset(s.silence)
	return s.lines.Bytes(), nil
}

// wholeLines drops a last line that was cut off, which bufio.ScanLines would give.
func wholeLines(data []byte, _ bool) (int, []byte, error) {
	if !bytes.Contains(data, []byte("\n")) {
		return 0, nil, nil
	}
	return bufio.ScanLines(data, false)
}

// A link is one PUT at one port.
type link struct {
	port
	*stream
	ttl, hang time.Duration // as the port has put them in force
}

// open contends at the port whose turn it is.
func (c *campaign) open(ctx context.Context, terms url.Values, within time.Duration) (*link, error) {
	port := c.port()
	// This is asked each time: the port may have been replaced by another release. It also finds a
	// frozen port sooner than a PUT would.
	var about struct{ Can []string }
	var problem *Problem
	err := port.ask(ctx, c.brief(), http.MethodGet, "/v1", &about)
	if err != nil && !(errors.As(err, &problem) && problem.Status == http.StatusNotFound) {
		return nil, err
	}
	can := map[string]bool{}
	for _, name := range about.Can {
		can[name] = true
	}
	query, err := c.query(can, terms)
	if err != nil {
		return nil, err
	}
	stream, line, err := port.stream(ctx, http.MethodPut, c.path+"?"+query.Encode(), within, silence+c.ttl)
	if err != nil {
		if !errors.As(err, &problem) || problem.Status >= 500 {
			err = unknownOutcome{err}
		}
		return nil, err
	}
	var first struct {
		Event, Ends string
		TTL         int64 `json:"ttl_ms"`
		Hang        int64 `json:"hang_ms"`
	}
	if json.Unmarshal(line, &first) != nil || first.Event != "contends" || first.TTL <= 0 {
		stream.close()
		return nil, unknownOutcome{fmt.Errorf("%s does not answer as a port of Tenure does", port.url)}
	}
	c.answered(port)
	l := &link{port: port, stream: stream, ttl: time.Duration(first.TTL) * time.Millisecond}
	l.hang = l.ttl
	if first.Ends == "process" && first.Hang > 0 {
		l.hang = time.Duration(first.Hang) * time.Millisecond
	}
	return l, nil
}
