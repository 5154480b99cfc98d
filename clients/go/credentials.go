package tenure

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
)

var schemePrefix = regexp.MustCompile(`^\s*([a-z][a-z\d+.-]*)://`)

// parseURLs never quotes an address in an error: it may hold a secret.
func parseURLs(lists []string) ([]string, error) {
	all := strings.Join(lists, " ")
	// This comes first, because a store's URL often has a user.
	if m := schemePrefix.FindStringSubmatch(strings.ToLower(all)); m != nil && m[1] != "http" && m[1] != "https" && !strings.HasPrefix(m[1], "tenure") {
		return nil, fmt.Errorf("tenure: %s:// names a store, not an HTTP port: run `tenure agent --url` with that URL, and name the agent's --http address here", m[1])
	}
	if strings.Contains(all, "@") {
		return nil, errors.New("tenure: an address has a user or password: put the token into a file, and name that in TENURE_HTTP_TOKEN_FILE")
	}
	var ports []string
	for i, text := range strings.FieldsFunc(all, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		if !strings.Contains(text, "://") {
			text = "http://" + text
		}
		u, err := url.Parse(text)
		if err == nil && u.Scheme == "tenure" {
			return nil, errors.New("tenure: an address with tenure:// is not an HTTP port: give the address of the node's --http, such as http://127.0.0.1:7480")
		}
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.ContainsAny(text, "?#") {
			return nil, fmt.Errorf("tenure: address %d is not of the form http[s]://HOST:PORT[/PATH]: give the address of a node's --http, or of `tenure agent` for another store", i+1)
		}
		ports = append(ports, strings.TrimRight(u.String(), "/"))
	}
	if ports == nil {
		ports = []string{"http://127.0.0.1:7480"}
	}
	return ports, nil
}

// readTextFile reads a file as editors and PowerShell save it: UTF-8, or UTF-16 with a byte order mark.
func readTextFile(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		// Omit the file name: people sometimes pass the secret itself instead.
		return nil, errors.Unwrap(err)
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, maxBodySize))
	var order binary.ByteOrder
	switch {
	case err != nil:
		return nil, err
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return bytes.TrimPrefix(data, []byte("\ufeff")), nil
	}
	var units []uint16
	for data = data[2:]; len(data) >= 2; data = data[2:] {
		units = append(units, order.Uint16(data))
	}
	return []byte(string(utf16.Decode(units))), nil
}

// readAccessToken returns the token, or "" if there is none.
func (c *config) readAccessToken() (string, error) {
	secret := strings.TrimSpace(c.token)
	if c.tokenFile != "" {
		text, err := readTextFile(c.tokenFile)
		if err != nil {
			return "", fmt.Errorf("tenure: the token file cannot be read: %w; check TENURE_HTTP_TOKEN_FILE or WithTokenFile", err)
		}
		var lines []string
		for _, line := range strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' }) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				lines = append(lines, line)
			}
		}
		if len(lines) == 0 {
			return "", fmt.Errorf("tenure: the token file %s has no line besides comments: it must hold the token on one line", c.tokenFile)
		}
		secret = lines[0]
	}
	if strings.ContainsFunc(secret, unicode.IsControl) {
		return "", errors.New("tenure: the token has a control character: save it as plain text")
	}
	return secret, nil
}

func (c *config) tlsConfig() (*tls.Config, error) {
	tlsConfig := &tls.Config{}
	if c.ca != "" {
		text, err := readTextFile(c.ca)
		if err != nil {
			return nil, fmt.Errorf("tenure: the CA file cannot be read: %w; check TENURE_HTTP_CA or WithCA", err)
		}
		tlsConfig.RootCAs = x509.NewCertPool()
		if !tlsConfig.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("tenure: the CA file %s has no certificate: it must be PEM, with a line BEGIN CERTIFICATE", c.ca)
		}
	}
	if c.certFile == "" && c.keyFile == "" {
		return tlsConfig, nil
	}
	tlsConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return c.certificate()
	}
	_, err := c.certificate()
	return tlsConfig, err
}

// certificate looks for the key in the certificate's file if it has no file of its own.
func (c *config) certificate() (*tls.Certificate, error) {
	cert, certErr := readTextFile(c.certFile)
	key, keyErr := readTextFile(cmp.Or(c.keyFile, c.certFile))
	pair, pairErr := tls.X509KeyPair(cert, key)
	if err := cmp.Or(certErr, keyErr, pairErr); err != nil {
		return nil, fmt.Errorf("tenure: the client certificate cannot be used: %w; TENURE_HTTP_CERT and TENURE_HTTP_KEY, or WithCertificate, must name PEM files without a password", err)
	}
	return &pair, nil
}
