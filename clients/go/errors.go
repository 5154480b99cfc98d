package tenure

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
)

var (
	// ErrSkipped says that it is not this process's turn in [Try] or [Once].
	ErrSkipped = errors.New("tenure: not elected")
	// ErrExpiring says that the lease was not renewed in time: a fifth of it is left at most.
	ErrExpiring = errors.New("tenure: the lease is about to expire")
	// ErrHandOver says that an operator wants another candidate to lead.
	ErrHandOver = errors.New("tenure: handover requested")
	// ErrLost says that this process does not lead any more. From [Try] or [Once], it means that the body
	// has run: it was told to stop, or ran to its end after the lock was lost.
	ErrLost = errors.New("tenure: leadership has ended")
)

// A Problem is an error response from a port: what happened, why, and what to do next.
type Problem struct {
	Status    int    `json:"-"`
	Code      string `json:"code"` // stable; see `tenure explain CODE`
	Title     string `json:"title"`
	Detail    string `json:"detail"`
	Next      string `json:"next"`
	Retryable bool   `json:"retryable"`
	Slot      string `json:"slot"` // with slot_taken: the recorded slot
}

func (p *Problem) Error() string {
	return fmt.Sprintf("tenure: %s: %s; %s", p.Title, p.Detail, p.Next)
}

// readProblem also handles error responses from a proxy.
func readProblem(response *http.Response) *Problem {
	p := &Problem{Status: response.StatusCode}
	if json.NewDecoder(io.LimitReader(response.Body, maxLineSize)).Decode(p) != nil || p.Code == "" {
		p.Code = "other"
		p.Title = fmt.Sprintf("%s responded with status %d", response.Request.URL.Host, p.Status)
		p.Detail = "the response is not from Tenure"
		p.Next = "check the address and any proxy"
		p.Retryable = p.Status == http.StatusRequestTimeout || p.Status == http.StatusTooManyRequests
	}
	return p
}

func hasCode(err error, codes ...string) bool {
	var p *Problem
	return errors.As(err, &p) && slices.Contains(codes, p.Code)
}

// mainCause returns the last error of a port that responded, since that names the cause, or else the
// last error, if any.
func mainCause(errs []error) error {
	for _, err := range slices.Backward(errs) {
		if errors.As(err, new(*Problem)) && !hasCode(err, "other") {
			return err
		}
	}
	if len(errs) == 0 {
		return nil
	}
	return errs[len(errs)-1]
}

// permanentError marks an error that a retry cannot fix.
type permanentError struct{ error }

func (p permanentError) Unwrap() error { return p.error }

// tlsError marks a TLS setup of one port that does not fit that of this process.
type tlsError struct{ error }

func (t tlsError) Unwrap() error { return permanentError(t) }

// isAccessError reports whether one port's certificate, token, address or version is at fault.
func isAccessError(err error) bool {
	return errors.As(err, new(tlsError)) || isPermanent(err) && hasCode(err, "unauthorized", "other_user", "other_host", "other", "unsupported")
}

// unknownOutcome marks the failure of a request that the port may have carried out.
type unknownOutcome struct{ error }

func (u unknownOutcome) Unwrap() error { return u.error }

func isPermanent(err error) bool {
	if p, ok := errors.AsType[*Problem](err); ok {
		return !p.Retryable && p.Status < 500 && !hasCode(p, "duplicate", "banned")
	}
	return errors.As(err, new(permanentError))
}

// connectionError adds advice to TLS errors.
func connectionError(host string, err error) error {
	var alert *net.OpError
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return tlsError{fmt.Errorf("tenure: the certificate of %s cannot be trusted: %w; name its CA in TENURE_HTTP_CA, and use a name that it lists", host, err)}
	case errors.As(err, new(tls.RecordHeaderError)):
		return tlsError{fmt.Errorf("tenure: %s does not use TLS: write http://, or start it with --http-certs", host)}
	case errors.As(err, &alert) && alert.Op == "remote error" && alert.Err.Error() != "tls: internal error":
		return tlsError{fmt.Errorf("tenure: %s refuses the connection: %w; name a certificate of its CA in TENURE_HTTP_CERT and TENURE_HTTP_KEY", host, err)}
	}
	return fmt.Errorf("%s: %w", host, err)
}
