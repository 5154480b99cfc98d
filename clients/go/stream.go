package tenure

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// A stream is a response that is read line by line, and closed when it is idle for too long.
type stream struct {
	lines       *bufio.Scanner
	idleTimer   *time.Timer
	idleTimeout time.Duration
	close       func()
}

// openStream returns the stream and its first line. After that line, ctx no longer closes the stream.
func (e endpoint) openStream(ctx context.Context, method, path string, timeout, idleTimeout time.Duration) (*stream, []byte, error) {
	streamCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	s := &stream{idleTimeout: idleTimeout}
	s.idleTimer = time.AfterFunc(timeout, func() { cancel(errors.New("the response timed out")) })
	s.close = func() {
		s.idleTimer.Stop()
		cancel(nil) // closes the connection
	}
	detach := context.AfterFunc(ctx, s.close)
	body, err := e.send(streamCtx, method, path)
	var line []byte
	if err == nil {
		s.lines = bufio.NewScanner(body)
		s.lines.Buffer(nil, maxLineSize)
		s.lines.Split(scanCompleteLines)
		line, err = s.next()
	}
	if !detach() && err == nil {
		err = ctx.Err() // A check for a closed stream could reach the next caller with this id.
	}
	if err != nil {
		s.close()
		return nil, nil, err
	}
	return s, line, nil
}

func (s *stream) next() ([]byte, error) {
	if !s.lines.Scan() {
		s.idleTimer.Stop()
		return nil, fmt.Errorf("the connection was closed: %w", cmp.Or(s.lines.Err(), io.EOF))
	}
	s.idleTimer.Reset(s.idleTimeout)
	return s.lines.Bytes(), nil
}

// scanCompleteLines is bufio.ScanLines without a truncated last line.
func scanCompleteLines(data []byte, _ bool) (int, []byte, error) {
	if !bytes.Contains(data, []byte("\n")) {
		return 0, nil, nil
	}
	return bufio.ScanLines(data, false)
}
