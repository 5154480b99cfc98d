// Package testnode starts real nodes for the tests of this module and its plug-in.
package testnode

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"
)

// Timeout is the longest wait for something that should come at once.
const Timeout = 40 * time.Second

// LongTTL is a lease that cannot run out while a test waits.
const LongTTL = 4 * Timeout

// Until waits until condition is true.
func Until(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(Timeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// Next waits for a value.
func Next[T any](t *testing.T, values <-chan T) T {
	t.Helper()
	select {
	case value := <-values:
		return value
	case <-time.After(Timeout):
		t.Fatal("timed out waiting for a value")
		panic("not reached")
	}
}

// A Child is a process that ends with its test.
type Child struct {
	*exec.Cmd
	output string
}

// Start starts a process, with variables added to its environment.
func Start(t *testing.T, env []string, args ...string) *Child {
	t.Helper()
	output, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	child := &Child{exec.Command(args[0], args[1:]...), output.Name()}
	child.Env, child.Stdout, child.Stderr = append(os.Environ(), env...), output, output
	if err := child.Start(); err != nil {
		t.Fatalf("%v; TENURE_PROGRAM names the program `tenure`", err)
	}
	t.Cleanup(func() {
		child.Process.Kill()
		child.Wait()
		if t.Failed() {
			t.Logf("%v:\n%s", args, child.Output())
		}
	})
	return child
}

// Output is what the process has printed so far.
func (c *Child) Output() string {
	text, _ := os.ReadFile(c.output)
	return string(text)
}

// A Node is a node with an HTTP port.
type Node struct {
	*Child
	URL     string
	address string
}

// StartNode starts a cluster of one.
func StartNode(t *testing.T) *Node { return startNode(t, "--id", "voter") }

// StartRelay starts a node without a vote in the cluster of n.
func (n *Node) StartRelay(t *testing.T) *Node {
	return startNode(t, "--id", "relay", "--join", n.address)
}

// reserveAddress returns an address that only a server with SO_REUSEADDR can bind until the test
// ends. An accepted connection keeps the port bound, so the kernel assigns it to nobody else.
func reserveAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	return listener.Addr().String()
}

func startNode(t *testing.T, flags ...string) *Node {
	// A node syncs its log, and a disk that others keep busy would stall it for whole leases.
	dir, err := os.MkdirTemp("/dev/shm", "tenure-go-")
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	// A node prints the HTTP port that the system assigned, but not its peer port.
	node := &Node{address: reserveAddress(t)}
	node.Child = Start(t, nil, append([]string{
		cmp.Or(os.Getenv("TENURE_PROGRAM"), "tenure"), "node", "--voters", "1", "--data-dir", dir,
		"--listen", node.address, "--http", "127.0.0.1:0", "--die-with-parent", fmt.Sprint(os.Getpid()),
	}, flags...)...)
	address := regexp.MustCompile(`(http://127\.0\.0\.1:\d+)/`)
	Until(t, "the node is ready", func() bool {
		found := address.FindStringSubmatch(node.Output())
		if found == nil {
			return false
		}
		node.URL = found[1]
		response, err := http.Get(node.URL + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	})
	return node
}

// LastResult returns the result of a job's latest run, or "" if the election is not a job.
func (n *Node) LastResult(t *testing.T, election string) string {
	t.Helper()
	output, _ := exec.Command(n.Path, "jobs", "--json", "--url", "tenure://"+n.address).Output()
	var jobs []struct {
		Election string
		LastRun  struct{ Result string } `json:"last_run"`
	}
	if err := json.Unmarshal(output, &jobs); err != nil {
		t.Fatalf("tenure jobs: %v: %s", err, output)
	}
	for _, job := range jobs {
		if job.Election == election {
			return job.LastRun.Result
		}
	}
	return ""
}

// Work is the state of a service. It is zero if none is shown.
type Work struct {
	State    string
	Restarts int
	Failing  bool
}

// Work returns the state of an election's service.
func (n *Node) Work(t *testing.T, election string) Work {
	t.Helper()
	output, _ := exec.Command(n.Path, "status", election, "--json", "--url", "tenure://"+n.address).Output()
	var status struct{ Work Work }
	if err := json.Unmarshal(output, &status); err != nil {
		t.Fatalf("tenure status: %v: %s", err, output)
	}
	return status.Work
}

// Proxy forwards requests to the node.
func (n *Node) Proxy() http.Handler {
	target, _ := url.Parse(n.URL)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	return proxy
}
