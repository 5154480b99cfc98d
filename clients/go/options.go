package tenure

import (
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"time"
)

// An Option takes the place of a default, or of a variable of the environment.
type Option func(*settings)

type settings struct {
	urls                  []string
	token, tokenFile      string
	ca, certFile, keyFile string
	log                   *slog.Logger

	id, value        string
	ttl, hang        time.Duration
	priority         int32
	rank             uint64
	kill, withoutPID bool
}

var notInAName = regexp.MustCompile(`[^A-Za-z0-9._-]`)

func settle(options []Option) settings {
	host, _ := os.Hostname()
	s := settings{
		urls:      []string{os.Getenv("TENURE_HTTP")},
		tokenFile: os.Getenv("TENURE_HTTP_TOKEN_FILE"),
		ca:        os.Getenv("TENURE_HTTP_CA"),
		certFile:  os.Getenv("TENURE_HTTP_CERT"),
		keyFile:   os.Getenv("TENURE_HTTP_KEY"),
		log:       slog.Default(),
		id:        notInAName.ReplaceAllString(host, "-") + "-" + strconv.Itoa(os.Getpid()),
		ttl:       5 * time.Second,
		hang:      30 * time.Second,
	}
	for _, option := range options {
		option(&s)
	}
	return s
}

// WithURLs names the ports to try in turn. The default is TENURE_HTTP, else 127.0.0.1:7480.
func WithURLs(urls ...string) Option { return func(s *settings) { s.urls = urls } }

// WithToken gives the secret of the port's --http-token-file.
func WithToken(secret string) Option {
	return func(s *settings) { s.token, s.tokenFile = secret, "" }
}

// WithTokenFile names a file with that secret, which is read anew for each connection. The default is
// TENURE_HTTP_TOKEN_FILE.
func WithTokenFile(file string) Option {
	return func(s *settings) { s.token, s.tokenFile = "", file }
}

// WithCA names a PEM file with the CAs to trust. The default is TENURE_HTTP_CA, else the system's.
func WithCA(file string) Option { return func(s *settings) { s.ca = file } }

// WithCertificate names the PEM files of a client certificate, which are read anew for each
// connection. The defaults are TENURE_HTTP_CERT and TENURE_HTTP_KEY.
func WithCertificate(certFile, keyFile string) Option {
	return func(s *settings) { s.certFile, s.keyFile = certFile, keyFile }
}

// WithLogger says where to report that no port answers. The default is [slog.Default].
func WithLogger(log *slog.Logger) Option { return func(s *settings) { s.log = log } }

// WithID names the candidate. The default is HOST-PID.
func WithID(id string) Option { return func(s *settings) { s.id = id } }

// WithValue gives a text that observers see beside the leader, such as its address.
func WithValue(value string) Option { return func(s *settings) { s.value = value } }

// WithPriority lets candidates with a higher priority succeed first.
func WithPriority(priority int32) Option { return func(s *settings) { s.priority = priority } }

// WithRank orders candidates of one priority, as `tenure campaign --rank` does.
func WithRank(rank uint64) Option { return func(s *settings) { s.rank = rank } }

// WithTTL sets the lease, 5 s by default. A body has a fifth of it to stop when it is not renewed.
func WithTTL(ttl time.Duration) Option { return func(s *settings) { s.ttl = ttl } }

// WithHang says for how long the process may stand still and keep its token: 30 s by default, and at
// least the lease. It counts only at a port whose kernel has confirmed the process.
func WithHang(hang time.Duration) Option { return func(s *settings) { s.hang = hang } }

// WithoutPID makes the successor wait for the lease when this process dies. Use it if the work can
// outlive the process, as child processes do.
func WithoutPID() Option { return func(s *settings) { s.withoutPID = true } }

// WithKill has the kernel end the whole process with SIGKILL if a body still runs at its deadline,
// also while the process is stopped. Where that cannot work (outside Linux, and in process 1), the
// campaign fails with an error that wraps [errors.ErrUnsupported].
func WithKill() Option { return func(s *settings) { s.kill = true } }
