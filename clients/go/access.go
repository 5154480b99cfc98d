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
	"strings"
	"unicode"
	"unicode/utf16"
)

// parseURLs never repeats an address in an error: it may hold a secret.
func parseURLs(lists []string) ([]string, error) {
	all := strings.Join(lists, " ")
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
			return nil, errors.New("tenure: an address with tenure:// names a port that speaks no HTTP: give the address of the node's --http, such as http://127.0.0.1:7480")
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

// savedText reads a file as editors and PowerShell save it: UTF-8, or UTF-16 behind its mark.
func savedText(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		// The name is left out: people put the secret itself where its file belongs.
		return nil, errors.Unwrap(err)
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, longestAnswer))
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

// secret gives the token to show, or "" if there is none.
func (s *settings) secret() (string, error) {
	secret := strings.TrimSpace(s.token)
	if s.tokenFile != "" {
		text, err := savedText(s.tokenFile)
		if err != nil {
			return "", fmt.Errorf("tenure: the token file cannot be read: %w; check TENURE_HTTP_TOKEN_FILE or WithTokenFile", err)
		}
		var lines []string
		for _, line := range strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' }) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				lines = append(lines, line)
			}
		}
		if len(lines) != 1 {
			return "", fmt.Errorf("tenure: the token file %s has %d lines besides comments: it must hold the token on one line", s.tokenFile, len(lines))
		}
		secret = lines[0]
	}
	if strings.ContainsFunc(secret, unicode.IsControl) {
		return "", errors.New("tenure: the token has a control character: save it as plain text")
	}
	return secret, nil
}

func (s *settings) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{}
	if s.ca != "" {
		text, err := savedText(s.ca)
		if err != nil {
			return nil, fmt.Errorf("tenure: the CA file cannot be read: %w; check TENURE_HTTP_CA or WithCA", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("tenure: the CA file %s has no certificate: it must be PEM, with a line BEGIN CERTIFICATE", s.ca)
		}
	}
	if s.certFile == "" && s.keyFile == "" {
		return config, nil
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return s.certificate()
	}
	_, err := s.certificate()
	return config, err
}

// certificate looks for the key in the certificate's file if it has no file of its own.
func (s *settings) certificate() (*tls.Certificate, error) {
	cert, certErr := savedText(s.certFile)
	key, keyErr := savedText(cmp.Or(s.keyFile, s.certFile))
	pair, pairErr := tls.X509KeyPair(cert, key)
	if err := cmp.Or(certErr, keyErr, pairErr); err != nil {
		return nil, fmt.Errorf("tenure: the client certificate cannot be used: %w; TENURE_HTTP_CERT and TENURE_HTTP_KEY, or WithCertificate, must name PEM files without a password", err)
	}
	return &pair, nil
}
