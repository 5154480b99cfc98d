package tenure

import (
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"time"
)

// An Option overrides a default or an environment variable.
type Option func(*config)

type config struct {
	urls                  []string
	token, tokenFile      string
	ca, certFile, keyFile string
	logger                *slog.Logger

	slotSince                 string
	id, value                 string
	ttl, hang                 time.Duration
	priority                  int32
	rank                      uint64
	kill, withoutPID          bool
	withoutResult             bool
	withoutService            bool
	scheduled                 bool
	withResult, unknownResult bool
	tickAfter                 time.Time
	wait                      time.Duration
	expectEvery               *time.Duration
}

var invalidNameChars = regexp.MustCompile(`[^A-Za-z0-9._-]`)

func defaultConfig() config {
	host, _ := os.Hostname()
	return config{
		urls:      []string{os.Getenv("TENURE_HTTP")},
		tokenFile: os.Getenv("TENURE_HTTP_TOKEN_FILE"),
		ca:        os.Getenv("TENURE_HTTP_CA"),
		certFile:  os.Getenv("TENURE_HTTP_CERT"),
		keyFile:   os.Getenv("TENURE_HTTP_KEY"),
		logger:    slog.Default(),
		id:        invalidNameChars.ReplaceAllString(host, "-") + "-" + strconv.Itoa(os.Getpid()),
		ttl:       5 * time.Second,
		hang:      30 * time.Second,
	}
}

func (c config) with(options []Option) config {
	for _, option := range options {
		option(&c)
	}
	return c
}

// WithURLs names the ports to try in turn. The default is TENURE_HTTP, else 127.0.0.1:7480.
func WithURLs(urls ...string) Option { return func(c *config) { c.urls = urls } }

// WithToken gives the secret of the port's --http-token-file.
func WithToken(secret string) Option {
	return func(c *config) { c.token, c.tokenFile = secret, "" }
}

// WithTokenFile names a file with that secret, which is re-read for each request. The default is
// TENURE_HTTP_TOKEN_FILE.
func WithTokenFile(file string) Option {
	return func(c *config) { c.token, c.tokenFile = "", file }
}

// WithCA names a PEM file with the CAs to trust, which is re-read when it changes.
// The default is TENURE_HTTP_CA, else the system's.
func WithCA(file string) Option { return func(c *config) { c.ca = file } }

// WithCertificate names the PEM files of a client certificate, which are re-read for each
// connection. The defaults are TENURE_HTTP_CERT and TENURE_HTTP_KEY.
func WithCertificate(certFile, keyFile string) Option {
	return func(c *config) { c.certFile, c.keyFile = certFile, keyFile }
}

// WithLogger sets the logger for outages and lost leaderships. The default is [slog.Default].
func WithLogger(log *slog.Logger) Option { return func(c *config) { c.logger = log } }

// WithID names the candidate. The default is HOST-PID.
func WithID(id string) Option { return func(c *config) { c.id = id } }

// WithValue gives a text that observers see beside the leader, such as its address.
func WithValue(value string) Option { return func(c *config) { c.value = value } }

// WithPriority lets candidates with a higher priority succeed first.
func WithPriority(priority int32) Option { return func(c *config) { c.priority = priority } }

// WithRank orders candidates of one priority, as `tenure campaign --rank` does.
func WithRank(rank uint64) Option { return func(c *config) { c.rank = rank } }

// WithTTL sets the lease, 5 s by default. A body has a fifth of it to stop when it is not renewed.
func WithTTL(ttl time.Duration) Option { return func(c *config) { c.ttl = ttl } }

// WithHang sets how long the process may be paused without losing its token: 30 s by default, and at
// least the lease. It counts only at a port whose kernel has confirmed the process.
func WithHang(hang time.Duration) Option { return func(c *config) { c.hang = hang } }

// WithSlotSince is for a [Once] that may be late, so that its work belongs to any slot from earliest to
// the given one. The call is skipped if earliest or a later slot has been taken.
func WithSlotSince(earliest string) Option { return func(c *config) { c.slotSince = earliest } }

// WithTickAfter says that the work of a [Once] became due after t, so that [WithSlotSince] ignores a
// slot that was taken earlier.
func WithTickAfter(t time.Time) Option { return func(c *config) { c.tickAfter = t } }

// WithWait lets a [Try] or [Once] wait this long for its turn, or until its slot is taken.
//
// A wait above zero also limits the call in an outage: if the body has not begun a second after the wait, the
// call has failed. Only a Once that may have taken its slot goes on, to learn whether it has.
func WithWait(wait time.Duration) Option { return func(c *config) { c.wait = wait } }

// WithScheduledRun is for a scheduler's plug-in, whose [Try] or [Once] keeps no caller waiting. An outage is
// then retried beyond the wait, and a body that outlasts its lock unnoticed is logged.
func WithScheduledRun() Option { return func(c *config) { c.scheduled = true } }

// WithExpectEvery makes the job overdue after this long without a success; 0 removes its deadline.
func WithExpectEvery(period time.Duration) Option { return func(c *config) { c.expectEvery = &period } }

// WithResult makes a [Try] appear in `tenure jobs` even if its election is not a job yet.
func WithResult() Option { return func(c *config) { c.withResult = true } }

// WithUnknownResult is for a body that does not know whether the work succeeded. If it returns nil, the
// run meets the job's deadline, and is recorded with an unknown outcome.
func WithUnknownResult() Option { return func(c *config) { c.unknownResult = true } }

// WithoutResult keeps a [Try] or [Once] out of `tenure jobs` in any case.
func WithoutResult() Option { return func(c *config) { c.withoutResult = true } }

// WithoutService keeps [Lead] from recording a service, which is reported when it is stopped or its body
// fails. Use it for elections that come and go.
func WithoutService() Option { return func(c *config) { c.withoutService = true } }

// WithoutPID makes the successor wait for the lease when this process dies. Use it if the work can
// outlive the process, as child processes do.
func WithoutPID() Option { return func(c *config) { c.withoutPID = true } }

// WithKill has the kernel end the whole process with SIGKILL if a body still runs at its deadline,
// also while the process is stopped. Where that cannot work (outside Linux, and in process 1), the
// campaign fails with an error that wraps [errors.ErrUnsupported].
func WithKill() Option { return func(c *config) { c.kill = true } }
