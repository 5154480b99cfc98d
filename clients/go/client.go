package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	longestLine   = 256 << 10
	longestAnswer = 16 << 20
	// firstWord is longer than a port waits for its store before it answers 503.
	firstWord = 10 * time.Second
	// silence is more than twice the longest pause of a stream that waits.
	silence = 35 * time.Second
)

// A client asks one port at a time. Only one goroutine at a time may call port, moveOn and answered.
type client struct {
	settings
	transport *http.Transport
	ports     []string
	turn      int
	bearer    string
	troubled  bool
}

// A port is an address with the token that was read for it.
type port struct {
	url, bearer string
	transport   *http.Transport
}

func newClient(election string, options []Option) (*client, error) {
	c := &client{settings: settle(options)}
	if election == "" || c.id == "" {
		return nil, errors.New("tenure: the name of the election or the id is empty: give a name such as \"billing\"")
	}
	if c.ttl < time.Millisecond {
		return nil, fmt.Errorf("tenure: a lease of %v is too short: give a duration such as 5*time.Second", c.ttl)
	}
	c.log = c.log.With("election", election)
	// ProxyFromEnvironment leaves loopback alone. With a TLS configuration of its own a transport
	// keeps to HTTP/1, where a candidate ends with its connection.
	c.transport = &http.Transport{Proxy: http.ProxyFromEnvironment, MaxResponseHeaderBytes: longestLine, TLSHandshakeTimeout: firstWord}
	var err error
	if c.ports, err = parseURLs(c.urls); err != nil {
		return nil, err
	}
	if c.bearer, err = c.secret(); err != nil {
		return nil, err
	}
	c.transport.TLSClientConfig, err = c.tlsConfig()
	return c, err
}

func (c *client) close() { c.transport.CloseIdleConnections() }

// port gives the port whose turn it is.
func (c *client) port() port {
	// A token file that is being replaced may be missing or empty for a moment.
	if secret, err := c.secret(); err == nil {
		c.bearer = secret
	}
	return port{c.ports[c.turn%len(c.ports)], c.bearer, c.transport}
}

// moveOn turns to the next port. It pauses, and reports why once, when all have been tried.
func (c *client) moveOn(ctx context.Context, why error) error {
	if c.turn++; c.turn%len(c.ports) != 0 {
		return ctx.Err()
	}
	if !c.troubled && ctx.Err() == nil {
		c.troubled = true
		c.log.Warn("tenure: no port answers or lets this process in; it keeps trying", "ports", strings.Join(c.ports, " "), "error", why)
	}
	return pause(ctx)
}

func (c *client) answered(p port) {
	if c.troubled {
		c.troubled = false
		c.log.Info("tenure: a port answers again", "port", p.url)
	}
}

// brief bounds a question that a port answers without its store.
func (c *client) brief() time.Duration {
	return min(max(c.ttl/4, 500*time.Millisecond), 2*time.Second)
}

func pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-time.After(100*time.Millisecond + rand.N(300*time.Millisecond)):
	}
	return ctx.Err()
}

// send gives the body of an answer with status 200. It follows no redirect, which would take the
// token elsewhere.
func (p port) send(ctx context.Context, method, path string) (io.ReadCloser, error) {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("{}")
	}
	request, err := http.NewRequestWithContext(ctx, method, p.url+path, body)
	if err != nil {
		return nil, final{errors.Unwrap(err)}
	}
	request.Header.Set("User-Agent", "tenure-go/"+Version)
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if p.bearer != "" {
		request.Header.Set("Authorization", "Bearer "+p.bearer)
	}
	answer, err := p.transport.RoundTrip(request)
	if err != nil {
		return nil, explain(request.URL.Host, err)
	}
	if answer.StatusCode != http.StatusOK {
		defer answer.Body.Close()
		return nil, problemOf(answer)
	}
	return answer.Body, nil
}

// ask reads a whole answer, so that its connection serves the next question.
func (p port) ask(ctx context.Context, within time.Duration, method, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	body, err := p.send(ctx, method, path)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, longestAnswer))
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("%s gave no whole answer of Tenure: %w", p.url, err)
	}
	return nil
}

func electionPath(election string) string { return "/v1/elections/" + url.PathEscape(election) }

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
