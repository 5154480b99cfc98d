package tenure

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"tenure.example/tenure/internal/memory"
)

// The transport to this process's store, which all clients with the address mem:// share.
var (
	memoryOnce      sync.Once
	memoryTransport *http.Transport
)

func selectsMemory(lists []string) (bool, error) {
	urls := strings.Fields(strings.ReplaceAll(strings.ToLower(strings.Join(lists, " ")), ",", " "))
	found := slices.ContainsFunc(urls, func(url string) bool { return strings.HasPrefix(url, "mem://") })
	if found && len(urls) > 1 {
		return false, errors.New("tenure: mem:// cannot be combined with other addresses: name it alone, or remove it")
	}
	return found, nil
}

func newMemoryClient(config config) *Client {
	memoryOnce.Do(func() {
		port := memory.NewPort(Version)
		port.Waits = true
		memoryTransport = &http.Transport{DialContext: port.Dial, DisableKeepAlives: true}
		config.logger.Warn("tenure: using mem://, so every process leads; use it only for development")
	})
	// With a CA, loadTLS would replace the transport.
	config = config.with([]Option{WithToken(""), WithCA("")})
	return &Client{config: config, urls: []string{"http://memory.invalid"}, transport: memoryTransport}
}
