package tenure

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	maxLineSize = 256 << 10
	maxBodySize = 16 << 20
	// responseTimeout is longer than a port waits for its store before it responds with 503.
	responseTimeout = 10 * time.Second
	// streamIdleTimeout is more than twice the port's keepalive interval.
	streamIdleTimeout = 35 * time.Second
)

// A Client shares connections between calls, and remembers which port last worked. It is safe for
// concurrent use.
//
// The options of a call are added to the Client's. Addresses, tokens and certificates are fixed by
// [NewClient], and ignored in a call.
type Client struct {
	config config
	urls   []string

	mu          sync.Mutex
	transport   *http.Transport
	caText      []byte // what the CA file held when transport was made
	accessToken string
	lastGood    int  // index into urls
	down        bool // an outage has been logged
	closed      bool
}

// NewClient validates the options and reads the credential files. It does not connect yet.
func NewClient(options ...Option) (*Client, error) {
	c := &Client{config: defaultConfig().with(options)}
	isMemory, err := selectsMemory(c.config.urls)
	if err != nil {
		return nil, err
	}
	if isMemory {
		return newMemoryClient(c.config), nil
	}
	if c.urls, err = parseURLs(c.config.urls); err != nil {
		return nil, err
	}
	if c.accessToken, err = c.config.readAccessToken(); err != nil {
		return nil, err
	}
	if err := c.loadTLS(); err != nil {
		return nil, err
	}
	return c, nil
}

// loadTLS makes a new transport if the CA file has changed.
func (c *Client) loadTLS() error {
	caText, _ := readTextFile(c.config.ca) // tlsConfig reports the error.
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.transport != nil && bytes.Equal(caText, c.caText) {
		return nil
	}
	tlsConfig, err := c.config.tlsConfig()
	if err != nil {
		return err
	}
	c.caText = caText
	// A custom TLS config keeps the transport on HTTP/1, where a candidacy ends with its connection.
	// Proxy variables are ignored, as in the other packages.
	c.transport = &http.Transport{
		DialContext:            withLastAddress(new(net.Dialer).DialContext),
		TLSClientConfig:        tlsConfig,
		TLSHandshakeTimeout:    responseTimeout,
		MaxResponseHeaderBytes: maxLineSize,
		MaxIdleConnsPerHost:    16,
		IdleConnTimeout:        30 * time.Second,
	}
	return nil
}

// credentials re-reads the files. One that is being replaced may be missing or empty for a moment,
// so an error keeps what was read before.
func (c *Client) credentials() (string, *http.Transport) {
	_ = c.loadTLS()
	token, err := c.config.readAccessToken()
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.accessToken = token
	}
	return c.accessToken, c.transport
}

// Close waits up to a second for the background releases of calls that have given up, and closes the idle
// connections. It does not stop running calls: cancel their contexts.
func (c *Client) Close() {
	awaitReleases(context.Background(), maxReleaseWait, func(r pendingRelease) bool { return r.client == c })
	c.closeWithoutWaiting()
}

func (c *Client) closeWithoutWaiting() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.transport.CloseIdleConnections()
}

// inBackground is for requests that may outlast their call, and so a Close that would miss their connections.
func (c *Client) inBackground(work func()) (done <-chan struct{}) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		work()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.closed {
			c.transport.CloseIdleConnections()
		}
	}()
	return ended
}

// A picker goes through the Client's addresses for one call. It is not safe for concurrent use.
type picker struct {
	client    *Client
	log       *slog.Logger
	index     int
	failures  int // since the last success
	connected bool
	rejecting map[int]bool // the addresses that gave an access error
	errs      []error      // since the last success, and of one pass at most
}

func (c *Client) newPicker(election string, log *slog.Logger) (*picker, error) {
	if election == "" {
		return nil, errors.New("tenure: the name of the election is empty: give a name such as \"billing\"")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return &picker{client: c, log: log.With("election", election), index: c.lastGood, rejecting: map[int]bool{}}, nil
}

func (p *picker) current() endpoint { return endpoint{p.client.urls[p.index], p.client} }

// isFatal is like isPermanent, but an access error counts only if every port gives one, and none has
// worked before.
func (p *picker) isFatal(err error) bool {
	if !isAccessError(err) {
		return isPermanent(err)
	}
	logged := p.rejecting[p.index]
	p.rejecting[p.index] = true
	fatal := !p.connected && len(p.rejecting) == len(p.client.urls)
	if !fatal && !logged {
		p.log.Warn("tenure: cannot use a port", "port", p.current().url, "error", err)
	}
	return fatal
}

func (p *picker) advance() { p.index = (p.index + 1) % len(p.client.urls) }

func (p *picker) triedAll() bool { return p.failures >= len(p.client.urls) }

// isLastUntried reports whether all addresses but the current one have failed.
func (p *picker) isLastUntried() bool { return p.failures+1 >= len(p.client.urls) }

// cause records err, and returns the error to report for the last pass over the addresses.
func (p *picker) cause(err error) error {
	p.errs = append(p.errs, err)
	p.errs = p.errs[max(0, len(p.errs)-len(p.client.urls)):]
	return mainCause(p.errs)
}

// failed moves to the next address. After each full pass it backs off, and logs the outage once.
func (p *picker) failed(ctx context.Context, err error) error {
	err = p.cause(err)
	p.advance()
	p.failures++
	if p.failures%len(p.client.urls) != 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	p.client.mu.Lock()
	logged := p.client.down
	p.client.down = true
	p.client.mu.Unlock()
	if !logged {
		message := "tenure: no port accepts this candidate; retrying"
		if problem := new(Problem); errors.As(err, &problem) && problem.Code == "no_quorum" {
			message = "tenure: " + problem.Title + "; retrying"
		}
		p.log.Warn(message, "ports", strings.Join(p.client.urls, " "), "error", err)
	}
	return backoff(ctx)
}

func (p *picker) succeeded() {
	p.failures = 0
	p.errs = nil
	p.connected = true
	p.client.mu.Lock()
	recovered := p.client.down
	p.client.down = false
	p.client.lastGood = p.index
	p.client.mu.Unlock()
	if recovered {
		p.log.Info("tenure: reconnected", "port", p.client.urls[p.index])
	}
}

func backoff(ctx context.Context) error {
	return sleep(ctx, 100*time.Millisecond+rand.N(300*time.Millisecond))
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// An endpoint is one address of a Client.
type endpoint struct {
	url    string
	client *Client
}

// send returns the body of a 200 response. It follows no redirects, which could leak the token.
func (e endpoint) send(ctx context.Context, method, path string) (io.ReadCloser, error) {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("{}")
	}
	request, err := http.NewRequestWithContext(ctx, method, e.url+path, body)
	if err != nil {
		return nil, permanentError{errors.Unwrap(err)}
	}
	request.Header.Set("User-Agent", "tenure-go/"+Version)
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	token, transport := e.client.credentials()
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, connectionError(request.URL.Host, err)
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		return nil, readProblem(response)
	}
	return response.Body, nil
}

// call decodes a JSON response, and retries while a load balancer sends the request to the wrong
// port. It returns the time just before the last request was sent.
func (e endpoint) call(ctx context.Context, timeout time.Duration, method, path string, into any) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var misrouted error
	for try := 1; ; try++ {
		sent := now()
		err := e.decode(ctx, method, path, into)
		if err != nil && misrouted != nil && ctx.Err() != nil {
			return sent, misrouted
		}
		if !hasCode(err, "wrong_port") {
			return sent, err
		}
		misrouted = err
		if try >= 3 {
			// Jitter keeps several clients from moving in step with a round robin.
			sleep(ctx, rand.N(20*time.Millisecond))
		}
	}
}

// decode reads the whole body, so that the connection can be reused.
func (e endpoint) decode(ctx context.Context, method, path string, into any) error {
	body, err := e.send(ctx, method, path)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, maxBodySize))
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("invalid response from %s: %w", e.url, err)
	}
	return nil
}

func electionPath(election string) string { return "/v1/elections/" + url.PathEscape(election) }

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
